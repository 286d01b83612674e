//! The values that the nodes compare, each in a form that does not depend on how the operator has written it.

use std::collections::BTreeMap;

use ciqadamq_core::{Secret, SecretName};
use ciqadamq_secrets::{SecretId, Secrets};
use toml_edit::Value;

use super::Agreement;
use crate::settings::cluster_settings;
use crate::values::keys::KEYS;
use crate::values::{Config, HTTP_GROUPS, SecretsProvider};

const API_TOKENS: &str = "api.tokens";
/// The keys whose sections the operator names.
pub(super) const TABLES: [&str; 2] = [API_TOKENS, HTTP_GROUPS];

/// The text of each compared key. It is empty for a section, and for a key that is not set.
pub(super) type Texts = BTreeMap<String, Secret>;

pub(super) fn texts(config: &Config) -> Texts {
    let mut texts = Texts::new();
    for key in KEYS.iter().filter(|key| Agreement::of(key.path).is_compared()) {
        let shown = (key.show)(config).unwrap_or_default();
        match shown.trim().parse::<Value>() {
            Ok(value) if TABLES.contains(&key.path) => add_sections(&mut texts, key.path, &value),
            Ok(value) => set(&mut texts, key.path, canonical(&value)),
            Err(_) => set(&mut texts, key.path, shown),
        }
    }
    set(&mut texts, "limits.account_bytes", cluster_settings(config).account_bytes.to_string());
    // Only a node without the plugin lacks the method, and no value would have an effect there.
    if config.auth_http.http_method.is_none() {
        texts.remove("auth_http.http_method");
    }
    for (name, token) in &config.api.tokens {
        if token.userid_pattern.is_none() {
            set(&mut texts, &format!("{API_TOKENS}.{name}.userid_pattern"), "");
        }
    }
    for (name, group) in &config.http_groups {
        let section = format!("{HTTP_GROUPS}.{name}");
        texts.remove(&format!("{section}.ca_file"));
        set(&mut texts, &format!("{section}.url"), group.url.expose());
        set(&mut texts, &format!("{section}.headers"), group.headers.are_needed().to_string());
    }
    replace_secrets(&mut texts, config);
    texts
}

fn set(texts: &mut Texts, key: &str, text: impl Into<Vec<u8>>) {
    texts.insert(key.into(), Secret::new(text));
}

fn add_sections(texts: &mut Texts, table: &str, sections: &Value) {
    for (name, section) in sections.as_inline_table().into_iter().flatten() {
        set(texts, &format!("{table}.{name}"), "");
        for (key, value) in section.as_inline_table().into_iter().flatten() {
            set(texts, &format!("{table}.{name}.{key}"), canonical(value));
        }
    }
}

/// No compared list depends on its order, or on repeated items.
fn canonical(value: &Value) -> String {
    let sorted = |mut items: Vec<String>| {
        items.sort_unstable();
        items.dedup();
        items.join(",")
    };
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    match value {
        Value::String(text) => quoted(text.value()),
        Value::Array(items) => format!("[{}]", sorted(items.iter().map(canonical).collect())),
        Value::InlineTable(table) => {
            let entries = table.iter().map(|(key, value)| format!("{}={}", quoted(key), canonical(value)));
            format!("{{{}}}", sorted(entries.collect()))
        }
        other => other.to_string().trim().into(),
    }
}

/// Puts each secret in the place of its redacted text. It leaves out a secret whose source is a vault or a file of its
/// own, because the configured value is then not the one in force.
fn replace_secrets(texts: &mut Texts, config: &Config) {
    let has_no_provider = config.secrets.provider() == SecretsProvider::Environment;
    let has_no_pepper_file = config.auth.pepper.is_some() || config.auth.pepper_file.is_none();
    let mut replace = |key: &str, secret: Option<&Secret>, is_in_force: bool| {
        if is_in_force {
            set(texts, key, secret.map(sorted_lines).unwrap_or_default());
        } else {
            texts.remove(key);
        }
    };
    replace("api.read_token", config.api.read_token.as_ref(), true);
    replace("auth_http.authorization", config.auth_http.authorization.as_ref(), true);
    replace("api.token", config.api.token.as_ref(), has_no_provider);
    replace("auth.pepper", config.auth.pepper.as_ref(), has_no_provider && has_no_pepper_file);
    for (name, token) in &config.api.tokens {
        replace(&format!("{API_TOKENS}.{name}.token"), token.token.as_ref(), has_no_provider);
    }
    for (name, group) in &config.http_groups {
        let section = format!("{HTTP_GROUPS}.{name}");
        let sends_headers = has_no_provider && group.headers.are_needed();
        replace(&format!("{section}.secret"), group.secret.as_ref(), has_no_provider);
        replace(&format!("{section}.headers.*"), group.headers.fallback(), sends_headers);
    }
}

/// The secrets of a secrets directory, of which each machine has its own copy. Those of a vault are left out, because
/// the nodes share them, and may read a new value an hour apart.
pub(super) fn secret_files(config: &Config, secrets: &Secrets) -> Texts {
    if config.secrets.provider() != SecretsProvider::Files {
        return Texts::new();
    }
    let mut found = vec![
        ("api.token".to_owned(), secrets.value_of(&SecretName::ApiToken.into())),
        ("auth.pepper".to_owned(), secrets.pepper()),
    ];
    for name in config.api.tokens.keys() {
        found.push((format!("{API_TOKENS}.{name}.token"), secrets.token(name)));
    }
    for (name, group) in &config.http_groups {
        let section = format!("{HTTP_GROUPS}.{name}");
        found.push((format!("{section}.secret"), secrets.value_of(&SecretId::Webhook(name.as_str().into()))));
        if group.headers.are_needed() {
            let headers = secrets.value_of(&SecretId::WebhookHeaders(name.as_str().into()));
            found.push((format!("{section}.headers.*"), headers.or_else(|| group.headers.fallback().cloned())));
        }
    }
    let text = |secret: Option<Secret>| Secret::new(secret.as_ref().map(sorted_lines).unwrap_or_default());
    found.into_iter().map(|(key, secret)| (key, text(secret))).collect()
}

/// A group's secrets and headers have one line each.
fn sorted_lines(secret: &Secret) -> Vec<u8> {
    let mut lines: Vec<_> = secret.expose().split(|byte| *byte == b'\n').filter(|line| !line.is_empty()).collect();
    lines.sort_unstable();
    lines.join(&b'\n')
}
