//! Generates the secrets of a site, and the backend's settings, which repeat two of them.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_config::preset::BACKEND;
use ciqadamq_core::SecretName;
use ciqadamq_core::shell_word;
use ciqadamq_secrets::SecretId;

use super::site::Site;

/// The contents of `backend.env`.
pub(crate) struct BackendSettings<'a> {
    pub api_urls: Vec<String>,
    pub token: &'a str,
    pub websocket_urls: Vec<String>,
    pub ca: Option<&'a Path>,
    /// The backend's URL and its signing secret.
    pub webhook: Option<(&'a str, &'a str)>,
}

impl BackendSettings<'_> {
    pub fn text(&self) -> String {
        let mut settings = vec![
            variable("API_URLS", &self.api_urls.join(","), "The REST API of each node."),
            variable("API_TOKEN", self.token, "The backend's bearer token for that API."),
            variable(
                "WS_URLS",
                &self.websocket_urls.join(","),
                "For browsers. With a proxy, give them its URL instead.",
            ),
        ];
        if let Some(ca) = self.ca {
            settings.push(variable("CA_FILE", &ca.to_string_lossy(), "The certificate that verifies the nodes."));
        }
        if let Some((url, secret)) = self.webhook {
            settings.push(variable("BACKEND_URL", url, "The broker posts messages and events here."));
            settings.push(variable("WEBHOOK_SECRET", secret, "Verify each request with this, by Standard Webhooks."));
        }
        settings.concat()
    }
}

/// Returns each file's path and text.
pub(crate) fn generate(site: &Site<'_>) -> Vec<(PathBuf, String)> {
    let file = |id: SecretId, value: &str| (site.secrets_dir().join(id.short()), format!("{value}\n"));
    let mut files = Vec::from(SecretName::ALL.map(|name| file(name.into(), &random_token())));

    let token = random_token();
    let secret = random_webhook_secret();
    let settings = BackendSettings {
        api_urls: site.nodes.iter().map(|node| site.api_url(node)).collect(),
        token: &token,
        websocket_urls: site.nodes.iter().map(|node| site.websocket_url(node)).collect(),
        ca: site.certificate.as_ref().and_then(|certificate| certificate.backend_ca()),
        webhook: site.args.backend.as_deref().map(|url| (url, secret.as_str())),
    };
    files.push(file(SecretId::Token(BACKEND.into()), &token));
    files.extend(settings.webhook.map(|(_, secret)| file(SecretId::Webhook(BACKEND.into()), secret)));
    files.push((site.backend_file(), settings.text()));
    files
}

pub(crate) fn random_token() -> String {
    hex::encode(rand::random::<[u8; 32]>())
}

pub(crate) fn random_webhook_secret() -> String {
    format!("whsec_{}", STANDARD.encode(rand::random::<[u8; 32]>()))
}

pub fn variable(name: &str, value: &str, comment: &str) -> String {
    // `docker run --env-file` would keep quotes, so lists of URLs and base64 get none. An assignment needs none for `,` or `=`.
    let rest = value.replace([',', '='], "");
    let value = if shell_word(&rest) == rest { value.into() } else { shell_word(value) };
    format!("# {comment}\nCIQADAMQ_{name}={value}\n")
}
