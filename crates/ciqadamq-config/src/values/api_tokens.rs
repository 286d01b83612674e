//! `[api.tokens.NAME]`: the named tokens of the REST API.

use std::collections::BTreeMap;
use std::ffi::OsString;

use ciqadamq_core::{ApiScope, Pattern, Secret};
use ciqadamq_secrets::SecretId;
use toml_edit::{InlineTable, Value};

use super::error::ValueError;
use super::keys::{KEYS, TOKEN};
use super::kinds::{Checked, Input, Kind, List, Opt, excerpt, invalid, wrong_type};
use super::model::{Config, SecretsProvider};
use super::read::Reading;

pub(super) const KEY: &str = "api.tokens";
/// An unknown token makes the node read each of them from the vault.
const TOKENS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 40;

/// One named token.
#[derive(Debug, Clone)]
pub struct ApiToken {
    /// Its rights. The list is not empty.
    pub scopes: Vec<ApiScope>,
    /// Its value in the file or the environment. A vault or a secrets directory takes precedence.
    pub token: Option<Secret>,
    /// The userids that its scope `users` may use.
    pub userid_pattern: Option<UseridPattern>,
}

impl ApiToken {
    /// Whether it may manage ordinary users, but no others.
    pub(crate) fn is_provisioner(&self) -> bool {
        self.scopes.contains(&ApiScope::Users) && !self.scopes.contains(&ApiScope::Admin)
    }
}

/// A regex that a whole userid must match.
#[derive(Debug, Clone)]
pub struct UseridPattern {
    text: String,
    /// The regex, anchored at both ends.
    pub whole: Pattern,
}

/// A table with one table for each token.
pub(crate) struct ApiTokens;

impl Kind for ApiTokens {
    type Out = BTreeMap<String, ApiToken>;

    fn read(&self, input: Input<'_>) -> Result<Self::Out, ValueError> {
        let Input::Toml(Value::InlineTable(tokens)) = input else {
            return Err(ValueError::Malformed { expected: "one section [api.tokens.NAME] for each token".into() });
        };
        if tokens.len() > TOKENS_MAX {
            return Err(ValueError::Malformed { expected: format!("at most {TOKENS_MAX} tokens") });
        }
        let read = |(name, value): (&str, &Value)| {
            check_name(name)?;
            Ok((name.to_owned(), read_token(value).map_err(|error| entry(name, error))?))
        };
        tokens.iter().map(read).collect()
    }

    fn show(&self, tokens: &Self::Out) -> Option<String> {
        let show = |(name, token): (&String, &ApiToken)| {
            let scopes = token.scopes.iter().map(|scope| scope.as_str());
            let mut table = InlineTable::from_iter([("scopes", Value::from_iter(scopes))]);
            if token.token.is_some() {
                table.insert("token", "(redacted)".into());
            }
            if let Some(pattern) = &token.userid_pattern {
                table.insert("userid_pattern", pattern.text.as_str().into());
            }
            (name.clone(), Value::from(table))
        };
        Some(tokens.iter().map(show).collect::<InlineTable>().to_string())
    }
}

/// Removes a lower layer's `userid_pattern` if a higher one gives the token scopes that cannot have a pattern.
pub(super) fn drop_needless_pattern(lower: &mut InlineTable, higher: &InlineTable) {
    let Some(Ok(scopes)) = higher.get("scopes").map(|scopes| read_scopes(Input::Toml(scopes))) else { return };
    if !(ApiToken { scopes, token: None, userid_pattern: None }).is_provisioner() {
        lower.remove("userid_pattern");
    }
}

/// Reads each token's variable, which overrides its value in the file.
pub(super) fn read_environment(reading: &mut Reading, lookup: impl Fn(&str) -> Option<OsString>) {
    let mut problems = Vec::new();
    for (name, token) in &mut reading.config.api.tokens {
        let variable = variable(name);
        let Some(value) = lookup(&variable).filter(|value| !value.is_empty()) else { continue };
        match value.to_str().ok_or(ValueError::NotUtf8).and_then(|text| TOKEN.read(Input::Text(text))) {
            Ok(value) => token.token = Some(value),
            Err(error) => problems.push(format!("the variable {variable} {error}")),
        }
    }
    for text in problems {
        reading.complain(KEY, text);
    }
}

/// Refuses a configured value that two tokens share.
pub(super) fn check(reading: &mut Reading) {
    let api = &reading.config.api;
    let unnamed = [("api.token", &api.token), ("api.repl_token", &api.repl_token), ("api.read_token", &api.read_token)];
    let mut seen: Vec<_> = unnamed.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?))).collect();
    let mut problems = Vec::new();
    for (name, token) in &api.tokens {
        let Some(value) = &token.token else { continue };
        if let Some((other, _)) = seen.iter().find(|(_, other)| other.expose() == value.expose()) {
            problems.push(format!("`{name}` has the same value as `{other}`; give each token its own"));
        }
        seen.push((name.as_str(), value));
    }
    for text in problems {
        reading.complain(KEY, text);
    }
}

/// Warns of the tokens that may choose any userid, and of those that can get no value. The latter is no error, because a
/// command may lack the node's environment.
pub(super) fn warnings(config: &Config) -> Vec<String> {
    let mut warnings = Vec::new();
    for (name, token) in &config.api.tokens {
        if token.token.is_none() && config.secrets.provider() == SecretsProvider::Environment {
            let variable = variable(name);
            warnings
                .push(format!("{KEY}.{name} has no value, so nobody can use it; set {variable} or its key `token`"));
        }
        if token.is_provisioner() && token.userid_pattern.is_none() {
            warnings.push(format!(
                "{KEY}.{name} may choose any userid, so its holder can read every topic whose second level can be one, \
                 and its erasures leave the retained messages of other publishers; set its key `userid_pattern`"
            ));
        }
    }
    warnings
}

fn variable(name: &str) -> String {
    SecretId::Token(name.into()).variable()
}

/// A name becomes part of a file's name, a URL and a variable. Without `_`, no two names have the same variable.
pub(super) fn check_secret_name(name: &str) -> Result<(), ValueError> {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if name.is_empty() || name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) {
        return Err(invalid(format!("names of 1 to {NAME_BYTES_MAX} of the characters a-z, 0-9 and -"), name));
    }
    Ok(())
}

fn check_name(name: &str) -> Result<(), ValueError> {
    check_secret_name(name)?;
    let variable = variable(name);
    if KEYS.iter().any(|key| key.env == Some(variable.as_str())) {
        return Err(invalid(format!("a name whose variable is not {variable}"), name));
    }
    Ok(())
}

fn read_token(value: &Value) -> Result<ApiToken, ValueError> {
    let table = value.as_inline_table().ok_or_else(|| wrong_type("a section with the key `scopes`", value))?;
    let mut token = ApiToken { scopes: Vec::new(), token: None, userid_pattern: None };
    for (key, value) in table {
        let input = Input::Toml(value);
        match key {
            "scopes" => token.scopes = read_scopes(input).map_err(|error| entry(key, error))?,
            "token" => token.token = Opt(TOKEN).read(input).map_err(|error| entry(key, error))?,
            "userid_pattern" => token.userid_pattern = Some(read_pattern(input).map_err(|error| entry(key, error))?),
            _ => {
                let expected = "the keys `scopes`, `token` and `userid_pattern`".into();
                return Err(ValueError::Invalid { expected, found: format!("`{}`", excerpt(key)) });
            }
        }
    }
    if token.scopes.is_empty() {
        return Err(ValueError::Malformed { expected: format!("`scopes` with at least one of {}", scope_names()) });
    }
    if token.userid_pattern.is_some() && !token.is_provisioner() {
        let expected = "`userid_pattern` only with the scope \"users\", and without \"admin\"".into();
        return Err(ValueError::Malformed { expected });
    }
    Ok(token)
}

fn read_pattern(input: Input<'_>) -> Result<UseridPattern, ValueError> {
    // It must also compile alone, or a stray parenthesis could close the group between the anchors.
    let text = Checked(|text| compile(text).map(drop)).read(input)?;
    Ok(UseridPattern { whole: compile(&format!("^(?:{text})$"))?, text })
}

fn compile(regex: &str) -> Result<Pattern, ValueError> {
    Pattern::new(regex).map_err(|reason| ValueError::Regex { reason })
}

fn read_scopes(input: Input<'_>) -> Result<Vec<ApiScope>, ValueError> {
    let read = |word: &String| {
        let unknown = || ValueError::Invalid { expected: scope_names(), found: format!("`{}`", excerpt(word)) };
        ApiScope::ALL.iter().copied().find(|scope| scope.as_str() == word).ok_or_else(unknown)
    };
    List.read(input)?.iter().map(read).collect()
}

fn scope_names() -> String {
    ApiScope::ALL.iter().map(|scope| format!("\"{scope}\"")).collect::<Vec<_>>().join(", ")
}

pub(super) fn entry(name: &str, error: ValueError) -> ValueError {
    ValueError::Entry { name: name.into(), error: Box::new(error) }
}
