//! Checks the files of the official plugins that start. It opens no store and no socket, so it is safe beside a
//! running broker.

use std::path::PathBuf;
use std::thread;

use anyhow::anyhow;
use rmqtt::context::ServerContext;
use serde_json::Value;
use thiserror::Error;

use super::settings::{file_of, read};
use super::validate::{Findings, is_true, text, validate};
use super::{ACL, AUTH_HTTP, AUTH_JWT, HTTP_API, Official, PLUGINS, acl_rules, external, jwt_claims, schema};
use crate::settings::has_acl;
use crate::values::Config;

const SECRET_LEN_MIN: usize = 16;
/// The keys of the Kafka bridges without which a bridge is silently off, or has other limits.
const VITAL_KEYS: [&str; 4] = ["bridges", "enable", "entries", "max_messages"];
/// Plugins that parse rules or keys, and whose start has no effect outside their context.
const TRIAL_START: [&str; 5] = [ACL, AUTH_HTTP, AUTH_JWT, "rmqtt-topic-rewrite", "rmqtt-auto-subscription"];

/// The problems that prevent the start, each with its key in the main configuration.
pub fn check(config: &Config) -> Vec<(&'static str, String)> {
    let mut problems = Vec::new();
    for plugin in PLUGINS.iter().filter(|plugin| plugin.starts(config)) {
        let mut errors = inspect(config, plugin).errors;
        if errors.is_empty() && TRIAL_START.contains(&plugin.name) {
            errors.extend(trial_start(config, plugin).err().map(|error| error.to_string()));
        }
        problems.extend(errors.into_iter().map(|error| ("plugins.enable", error)));
    }
    problems.extend(external::problem(config).map(|problem| ("auth.jwt_userid_claim", problem)));
    problems.extend(external::trust_problem(config).map(|problem| ("limits.trusted_users", problem)));
    problems
}

/// Settings that a plugin accepts, but that probably do not do what was meant.
pub(crate) fn warnings(config: &Config) -> Vec<String> {
    let starting = PLUGINS.iter().filter(|plugin| plugin.starts(config));
    starting.flat_map(|plugin| inspect(config, plugin).warnings).chain(external::warning(config)).collect()
}

/// The unknown keys in a Kafka bridge's file that are probably one of the keys that keep its messages, misspelt or in
/// the wrong table. This reads the file again.
pub fn misspelt_keys(config: &Config, name: &str) -> Vec<String> {
    let is_vital = |path: &String| {
        let key = path.rsplit('.').next().unwrap_or(path);
        VITAL_KEYS.iter().any(|vital| strsim::damerau_levenshtein(key, vital) <= 2)
    };
    let plugin = PLUGINS.iter().find(|plugin| plugin.name == name);
    plugin.into_iter().flat_map(|plugin| inspect(config, plugin).unknown_keys).filter(is_vital).collect()
}

/// The problems that keep a Kafka bridge from working. A node starts in spite of them, and lists them as its problems.
#[cfg(feature = "bridge-kafka")]
pub(crate) fn kafka_properties(config: &Config) -> Vec<(&'static str, String)> {
    let mut problems = Vec::new();
    for name in [ciqadamq_kafka::EGRESS, ciqadamq_kafka::INGRESS] {
        // `inspect` reports a file that is missing or invalid.
        let Some(path) = file_of(config, name).filter(|_| config.plugins.starts(name, false)) else { continue };
        let Some(settings) = read(name, &path).ok().as_ref().and_then(as_rmqtt_reads) else { continue };
        let found = ciqadamq_kafka::check_properties(name, settings);
        problems.extend(found.iter().map(|problem| ("plugins.enable", format!("`{}`: {problem}", path.display()))));
    }
    problems
}

pub(super) fn inspect(config: &Config, plugin: &Official) -> Findings {
    let (name, mut findings) = (plugin.name, Findings::default());
    match file_of(config, name).map(|path| (read(name, &path), path)) {
        None if plugin.needs_file => {
            findings.errors.push(format!("`{name}` needs {name}.toml in plugins.dir; copy it from configs/plugins"));
        }
        None => {}
        Some((Err(error), _)) => findings.errors.push(format!("`{name}`: {error:#}")),
        Some((Ok(settings), path)) => {
            findings = validate(&schema::of(name), &settings);
            findings.errors.extend(unsafe_setting(config, name, &settings));
            if name == ACL {
                acl_rules::inspect(&settings, has_acl(config), &mut findings);
            }
            if name == AUTH_JWT {
                match jwt_claims::error(&settings) {
                    Some(error) => findings.errors.push(error),
                    None => findings.warnings.extend(jwt_claims::warning(&settings)),
                }
            }
            #[cfg(feature = "bridge-kafka")]
            if findings.errors.is_empty() {
                findings.errors.extend(kafka_problem(name, &settings));
            }
            if settings["bridges"].as_array().is_some_and(|all| !all.iter().any(|bridge| is_true(&bridge["enable"]))) {
                findings.warnings.push("no bridge has enable = true".into());
            }
            for finding in findings.errors.iter_mut().chain(&mut findings.warnings) {
                *finding = format!("`{}`: {finding}", path.display());
            }
        }
    }
    findings
}

fn unsafe_setting(config: &Config, name: &str, settings: &Value) -> Option<String> {
    let is_weak = |key| text(&settings[key]).is_none_or(|secret| secret.len() < SECRET_LEN_MIN);
    let limit = ciqadamq_auth::PRIORITY;
    let runs_first = text(&settings["priority"]).and_then(|priority| priority.parse().ok()) >= Some(limit);
    match name {
        HTTP_API if is_weak("http_bearer_token") => Some(format!(
            "http_bearer_token needs at least {SECRET_LEN_MIN} characters, because it controls the broker; set one \
             (openssl rand -hex 32), or remove the file to have one generated"
        )),
        AUTH_JWT if settings["encrypt"] != "public-key" && is_weak("hmac_secret") => Some(format!(
            "hmac_secret needs at least {SECRET_LEN_MIN} characters, because it signs tokens; set one, or set \
             encrypt = \"public-key\" and public_key"
        )),
        ACL | AUTH_HTTP | AUTH_JWT if runs_first && config.plugins.starts("ciqadamq-auth", true) => {
            Some(format!("priority must be below {limit}, or the plugin would bypass the built-in users and the ACL"))
        }
        _ => None,
    }
}

#[cfg(feature = "bridge-kafka")]
fn kafka_problem(name: &str, settings: &Value) -> Option<String> {
    ciqadamq_kafka::check(name, as_rmqtt_reads(settings)?).err()
}

/// rmqtt reads a plugin's file through a [`config::Value`], which converts between text, numbers and flags.
#[cfg(feature = "bridge-kafka")]
fn as_rmqtt_reads(settings: &Value) -> Option<config::Value> {
    serde_json::from_value(settings.clone()).ok()
}

/// Why a plugin did not start with its file. `stem` is the file's path without `.toml`.
#[derive(Debug, Error)]
enum TrialError {
    /// This error has no source, because rmqtt-acl's error quotes the rule, which may hold a password.
    #[error("`{}.toml`: {part} is invalid", .stem.display())]
    AclRule { stem: PathBuf, part: String },
    #[error("`{}.toml`: hmac_secret, public_key or validate_claims: {source}", .stem.display())]
    Jwt { stem: PathBuf, source: anyhow::Error },
    #[error("`{}.toml`: {source}", .stem.display())]
    Other { stem: PathBuf, source: anyhow::Error },
}

/// Starts a plugin in a context that has no listeners.
fn trial_start(config: &Config, plugin: &Official) -> Result<(), TrialError> {
    let dir = config.plugins.dir.clone().unwrap_or_default();
    let start = || {
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            let scx = ServerContext::new().plugins_config_dir(dir.display().to_string()).build().await;
            (plugin.register)(&scx, true, true).await
        })
    };
    let outcome = thread::scope(|scope| scope.spawn(start).join());
    let Err(source) = outcome.unwrap_or_else(|_| Err(anyhow!("the plugin panics"))) else { return Ok(()) };
    let stem = dir.join(plugin.name);
    Err(match (plugin.name, source.to_string().split_once(" config is ")) {
        (ACL, Some((part, _rule))) => TrialError::AclRule { stem, part: part.to_owned() },
        (AUTH_JWT, _) => TrialError::Jwt { stem, source },
        _ => TrialError::Other { stem, source },
    })
}
