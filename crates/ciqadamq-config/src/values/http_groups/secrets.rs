//! The keys of an HTTP group that hold secrets: `secret`, `headers` and the query of `url`.

use std::ffi::OsString;

use ciqadamq_core::Secret;
use ciqadamq_secrets::headers::{self, ConfiguredHeaders};
use ciqadamq_secrets::value::check_webhook_secret;
use ciqadamq_secrets::{SecretId, parse_address};
use toml_edit::Value;

use super::{HTTP_GROUPS, HttpGroup};
use crate::values::error::ValueError;
use crate::values::kinds::{Input, Kind, List, wrong_type};
use crate::values::model::{Config, SecretsProvider};
use crate::values::read::Reading;

const REDACTED: &str = "(redacted)";

/// The target of a group's requests.
#[derive(Debug, Clone, Default)]
pub struct Target {
    /// The URL without its query.
    pub address: String,
    /// Some applications choose their route by the query, and some gateways take a key there.
    pub query: Option<Secret>,
}

impl Target {
    /// The whole URL.
    pub(crate) fn expose(&self) -> String {
        match &self.query {
            Some(query) => format!("{}?{}", self.address, String::from_utf8_lossy(query.expose())),
            None => self.address.clone(),
        }
    }
}

/// A URL whose query is not shown.
pub(crate) struct TargetUrl;

impl Kind for TargetUrl {
    type Out = Target;

    fn read(&self, input: Input<'_>) -> Result<Target, ValueError> {
        let url = input.text("a string")?.trim();
        let (address, query) = url.split_once('?').map_or((url, None), |(address, query)| (address, Some(query)));
        // The parser of URLs would drop a line break, and take a second URL for a part of the path.
        let starts_url = |part: &str| ["http://", "https://"].iter().any(|scheme| part.trim().starts_with(scheme));
        if url.contains(['\n', '\r']) || address.split([',', ' ']).skip(1).any(starts_url) {
            return Err(ValueError::Malformed { expected: "one URL on one line".into() });
        }
        parse_address(address)?;
        if query == Some(REDACTED) {
            return Err(ValueError::Malformed { expected: format!("the real query in place of {REDACTED}") });
        }
        Ok(Target { address: address.into(), query: query.map(Secret::new) })
    }

    fn show(&self, target: &Target) -> Option<String> {
        let redacted =
            Target { address: target.address.clone(), query: target.query.as_ref().map(|_| Secret::new(REDACTED)) };
        Some(Value::from(redacted.expose()).to_string())
    }
}

pub(super) struct WebhookSecret;

impl Kind for WebhookSecret {
    type Out = Secret;

    fn read(&self, input: Input<'_>) -> Result<Secret, ValueError> {
        let expected = "one or two values, each whsec_ and 24 to 64 random bytes in base64 \
            (echo whsec_$(openssl rand -base64 32))";
        let text = match input {
            Input::Toml(Value::Array(_)) => Secret::new(List.read(input)?.join("\n")),
            _ => Secret::new(input.text(expected)?),
        };
        check_webhook_secret(text.expose()).ok_or_else(|| ValueError::Malformed { expected: expected.into() })
    }

    fn show(&self, _: &Secret) -> Option<String> {
        Some(format!("\"{REDACTED}\""))
    }
}

pub(super) struct Headers;

impl Kind for Headers {
    type Out = ConfiguredHeaders;

    fn read(&self, input: Input<'_>) -> Result<ConfiguredHeaders, ValueError> {
        let expected = r#"true, false or a table of strings, such as { Authorization = "Bearer TOKEN" }"#;
        let text = match input {
            Input::Toml(Value::Boolean(is_on)) if *is_on.value() => return Ok(ConfiguredHeaders::Required),
            Input::Toml(Value::Boolean(_)) => return Ok(ConfiguredHeaders::Off),
            Input::Toml(Value::InlineTable(table)) => {
                let mut pairs = Vec::new();
                for (name, value) in table {
                    pairs.push((name, value.as_str().ok_or_else(|| wrong_type("a string for each header", value))?));
                }
                headers::check_pairs(pairs)?
            }
            _ => headers::check(input.text(expected)?.as_bytes())?,
        };
        Ok(ConfiguredHeaders::Fallback(text))
    }

    fn show(&self, headers: &ConfiguredHeaders) -> Option<String> {
        Some(if headers.fallback().is_some() { format!("\"{REDACTED}\"") } else { headers.are_needed().to_string() })
    }
}

impl HttpGroup {
    /// The values that printing leaves out.
    pub(crate) fn secrets(&self) -> impl Iterator<Item = &Secret> {
        self.url.query.iter().chain(&self.secret).chain(self.headers.fallback())
    }
}

/// Reads each group's variables, which override its secret and its headers in the file.
pub(crate) fn read_environment(reading: &mut Reading, lookup: impl Fn(&str) -> Option<OsString>) {
    let text_of =
        |variable: &str| Some(lookup(variable).filter(|value| !value.is_empty())?.to_string_lossy().into_owned());
    let mut problems = Vec::new();
    for (name, group) in &mut reading.config.http_groups {
        let variable = SecretId::Webhook(name.as_str().into()).variable();
        match text_of(&variable).map(|text| WebhookSecret.read(Input::Text(&text))) {
            Some(Ok(secret)) => group.secret = Some(secret),
            Some(Err(error)) => problems.push(format!("the variable {variable} {error}")),
            None => {}
        }
        let variable = SecretId::WebhookHeaders(name.as_str().into()).variable();
        match text_of(&variable).map(|text| Headers.read(Input::Text(&text))) {
            // Without the key, a node that lacks the variable would send its requests without the headers.
            Some(_) if !group.headers.are_needed() => {
                problems.push(format!("the variable {variable} needs `headers = true` in [{HTTP_GROUPS}.{name}]"));
            }
            Some(Ok(headers)) => group.headers = headers,
            Some(Err(error)) => problems.push(format!("the variable {variable} {error}")),
            None => {}
        }
    }
    for text in problems {
        reading.complain(HTTP_GROUPS, text);
    }
}

/// A missing secret is no error, because a command may lack the node's environment.
pub(super) fn warnings(config: &Config, name: &str, group: &HttpGroup) -> Vec<String> {
    let mut warnings = Vec::new();
    if config.secrets.provider() != SecretsProvider::Environment {
        return warnings;
    }
    let section = format!("{HTTP_GROUPS}.{name}");
    if group.secret.is_none() {
        let variable = SecretId::Webhook(name.into()).variable();
        warnings.push(format!("{section} has no secret, so its messages wait; set {variable} or its key `secret`"));
    }
    if group.headers.are_needed() && group.headers.fallback().is_none() {
        let variable = SecretId::WebhookHeaders(name.into()).variable();
        warnings.push(format!("{section} has no headers, so its messages wait; set {variable}"));
    }
    warnings
}
