//! `[auth.oidc]`: the identity provider, and the checks of that section.

use std::path::PathBuf;

use ciqadamq_oidc::{Requirement, parse_url};
use serde_json::Value as Json;
use toml_edit::Value;

use super::auth_http::AUTH_HTTP_PLUGIN;
use super::checks::OTHER_AUTHENTICATION;
use super::error::ValueError;
use super::keys::KEYS;
use super::kinds::{Checked, Input, Kind, List, Opt, wrong_type};
use super::model::Config;
use super::read::Reading;

const ISSUER: &str = "auth.oidc.issuer";
const JWKS_URL: &str = "auth.oidc.jwks_url";
/// The claims that name an application in a token without `aud`.
const APPLICATION_CLAIMS: [&str; 2] = ["client_id", "azp"];

/// `[auth.oidc]`
#[derive(Debug, Clone)]
pub struct Oidc {
    /// The value of `iss`. `None` accepts no tokens.
    pub issuer: Option<String>,
    /// The values of which `aud` must equal or contain one.
    pub audience: Vec<String>,
    /// The URL of the keys, in place of discovery.
    pub jwks_url: Option<String>,
    /// The only authorities that HTTPS trusts, in PEM format.
    pub ca_file: Option<PathBuf>,
    /// The claim that holds the userid: a name, or a JSON pointer.
    pub userid_claim: String,
    /// Whether the userid is the SHA-256 of that claim.
    pub hash_userid: bool,
    /// Whether a login gets `sub` as its user name, whichever the client has sent.
    pub ignore_username: bool,
    /// The time between two fetches of the keys. Seconds.
    pub refresh_secs: u64,
    /// Further claims that a token must have.
    pub require: Vec<Requirement>,
}

/// One audience, or a list of them. A string is never split, because an audience may contain a comma.
pub(crate) struct Audiences;

/// A table of claims, each with a value or a list of values.
pub(crate) struct RequiredClaims;

impl Default for Oidc {
    fn default() -> Self {
        Self {
            issuer: None,
            audience: Vec::new(),
            jwks_url: None,
            ca_file: None,
            userid_claim: "sub".into(),
            hash_userid: false,
            ignore_username: false,
            refresh_secs: 300,
            require: Vec::new(),
        }
    }
}

impl Audiences {
    const ONE: Opt<Checked> = Opt(Checked(|_| Ok(())));
}

impl Kind for Audiences {
    type Out = Vec<String>;

    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError> {
        let audiences = match input {
            Input::Toml(Value::String(_)) | Input::Text(_) => Self::ONE.read(input)?.into_iter().collect(),
            Input::Toml(Value::Array(_)) => List.read(input)?,
            Input::Toml(other) => return Err(wrong_type("a string or a list of strings", other)),
        };
        if audiences.iter().any(String::is_empty) {
            return Err(ValueError::Malformed { expected: "a list without an empty string".into() });
        }
        Ok(audiences)
    }

    fn show(&self, value: &Self::Out) -> Option<String> {
        if value.len() > 1 { List.show(value) } else { Self::ONE.show(&value.first().cloned()) }
    }
}

impl Kind for RequiredClaims {
    type Out = Vec<Requirement>;

    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError> {
        const WANTED: &str = "a table of claims, such as { roles = \"chat-user\" }";
        let table = match input {
            Input::Toml(Value::InlineTable(table)) => table,
            Input::Toml(other) => return Err(wrong_type(WANTED, other)),
            Input::Text(_) => return Err(ValueError::Malformed { expected: WANTED.into() }),
        };
        table.iter().map(|(claim, value)| requirement(claim, value)).collect()
    }

    fn show(&self, value: &Self::Out) -> Option<String> {
        // JSON spells these strings, numbers and lists as TOML does.
        let entry = |Requirement { claim, values }: &Requirement| {
            format!("{} = {}", Json::from(claim.as_str()), Json::from(values.as_slice()))
        };
        Some(format!("{{{}}}", value.iter().map(entry).collect::<Vec<_>>().join(", ")))
    }
}

pub(super) fn check_url(text: &str) -> Result<(), ValueError> {
    let expected = "an https URL without a password; only a provider on this machine may use http".into();
    parse_url(text).map(drop).ok_or(ValueError::Malformed { expected })
}

pub(super) fn check_claim(name: &str) -> Result<(), ValueError> {
    if name.is_empty() { Err(ValueError::Empty { expected: "a claim's name or a JSON pointer" }) } else { Ok(()) }
}

pub(super) fn check(reading: &mut Reading) {
    // An invalid value has been reported already, and its key looks as if it were not set.
    let is_invalid = |key: &str| reading.problems.iter().any(|problem| problem.key == key);
    let oidc = &reading.config.auth.oidc;
    let mut found = match oidc.issuer {
        Some(_) => conflicts(&reading.config),
        None if is_invalid(ISSUER) => Vec::new(),
        None => unused_keys(&reading.config),
    };
    let uses_discovery = oidc.jwks_url.is_none() && !is_invalid(JWKS_URL);
    if uses_discovery && let Some(Err(error)) = oidc.issuer.as_deref().map(check_url) {
        found.push((ISSUER, format!("{error}; any other issuer needs {JWKS_URL}")));
    }
    for (key, text) in found {
        reading.complain(key, text);
    }
}

fn unused_keys(config: &Config) -> Vec<(&'static str, String)> {
    let defaults = Config::default();
    let section = KEYS.iter().filter(|key| key.path.starts_with("auth.oidc."));
    let changed = section.filter(|key| (key.show)(config) != (key.show)(&defaults));
    changed.map(|key| (key.path, format!("needs {ISSUER}; set that, or remove this key"))).collect()
}

fn conflicts(config: &Config) -> Vec<(&'static str, String)> {
    let oidc = &config.auth.oidc;
    let mut found = Vec::new();
    let names_application = oidc.require.iter().any(|required| APPLICATION_CLAIMS.contains(&required.claim.as_str()));
    if oidc.audience.is_empty() && !names_application {
        let text = "would accept the tokens of the provider's other applications; set auth.oidc.audience, or require \
                    `client_id` or `azp` in [auth.oidc.require]";
        found.push((ISSUER, text.into()));
    }
    if !config.plugins.starts_own("ciqadamq-auth") || config.auth.disabled {
        found.push((ISSUER, "needs the plugin ciqadamq-auth, and auth.disabled = false".into()));
    }
    let plugins = OTHER_AUTHENTICATION.iter().chain([&AUTH_HTTP_PLUGIN]);
    for plugin in plugins.filter(|plugin| config.plugins.starts(plugin, false)) {
        found.push((ISSUER, format!("[auth.oidc] and `{plugin}` both decide on unknown names; remove one of them")));
    }
    if config.auth.accept_unknown_names {
        let text = "would let in the users of [auth.oidc] without a check; remove one of the two";
        found.push(("auth.accept_unknown_names", text.into()));
    }
    found
}

fn requirement(claim: &str, value: &Value) -> Result<Requirement, ValueError> {
    let values = match value {
        Value::Array(list) if !list.is_empty() => list.iter().map(scalar).collect(),
        value => scalar(value).map(|value| vec![value]),
    };
    let values = values.ok_or_else(|| ValueError::RequiredClaim { claim: claim.escape_debug().to_string() })?;
    Ok(Requirement { claim: claim.into(), values })
}

fn scalar(value: &Value) -> Option<Json> {
    match value {
        Value::String(text) => Some(text.value().as_str().into()),
        Value::Integer(number) => Some((*number.value()).into()),
        Value::Boolean(flag) => Some((*flag.value()).into()),
        _ => None,
    }
}
