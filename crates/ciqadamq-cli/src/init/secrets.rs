//! Generates the secrets of a site, and the backend's settings, which repeat two of them.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_config::preset::BACKEND;
use ciqadamq_core::SecretName;
use ciqadamq_secrets::SecretId;

use super::shell::quote;
use super::site::Site;

/// Returns each file's path and text.
pub fn generate(site: &Site<'_>) -> Vec<(PathBuf, String)> {
    let file = |id: SecretId, value: &str| (site.secrets_dir().join(id.short()), format!("{value}\n"));
    let mut files = Vec::from(SecretName::ALL.map(|name| file(name.into(), &random_token())));

    let token = random_token();
    files.push(file(SecretId::Token(BACKEND.into()), &token));
    let api_urls: Vec<_> = site.nodes.iter().map(|node| site.api_url(node)).collect();
    let websocket_urls: Vec<_> = site.nodes.iter().map(|node| site.websocket_url(node)).collect();
    let mut settings = vec![
        variable("API_URLS", &api_urls.join(","), "The REST API of each node."),
        variable("API_TOKEN", &token, "The backend's bearer token for that API."),
        variable("WS_URLS", &websocket_urls.join(","), "For browsers. With a proxy, give them its URL instead."),
    ];
    if let Some(ca) = site.certificate.as_ref().and_then(|certificate| certificate.backend_ca()) {
        settings.push(variable("CA_FILE", &ca.to_string_lossy(), "The certificate that verifies the nodes."));
    }
    if let Some(url) = &site.args.backend {
        let secret = format!("whsec_{}", STANDARD.encode(rand::random::<[u8; 32]>()));
        files.push(file(SecretId::Webhook(BACKEND.into()), &secret));
        settings.push(variable("BACKEND_URL", url, "The broker posts messages and events here."));
        settings.push(variable("WEBHOOK_SECRET", &secret, "Verify each request with this, by Standard Webhooks."));
    }
    files.push((site.backend_file(), settings.concat()));
    files
}

fn random_token() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

fn variable(name: &str, value: &str, comment: &str) -> String {
    format!("# {comment}\nCIQADAMQ_{name}={}\n", quote(value))
}
