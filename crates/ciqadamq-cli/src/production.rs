//! `check-config --production`: finds the risks of a configuration, and sets aside those that the operator accepts.

use anyhow::bail;
use ciqadamq_config::production::{Risk, machine_risks, risks, root_only_secrets};
use ciqadamq_config::{Config, SecretsProvider};
use ciqadamq_core::SecretName;
use ciqadamq_secrets::{Duplicate, Finding, SecretId, State};

use crate::secrets_check;

/// Returns the risks whose keys are in `accepted` or `production.accept`, and fails if there is any other. It reads
/// each secret once.
pub fn check(config: &Config, accepted: &[String]) -> anyhow::Result<Vec<Risk>> {
    let secrets = secrets_check::look(config)?;
    let mut found = [risks(config), machine_risks(config), root_only_secrets(config)].concat();
    found.extend(secrets.findings.iter().filter_map(|finding| match finding.id {
        SecretId::Node(name) => node_secret(config, name, finding),
        _ => named_secret(config, finding),
    }));
    require_accepted(found, &[accepted, &config.production.accept].concat())
}

/// Returns `risks` if all their keys are in `accepted`, and otherwise an error that lists the others.
pub(crate) fn require_accepted(risks: Vec<Risk>, accepted: &[String]) -> anyhow::Result<Vec<Risk>> {
    let (accepted, refused): (Vec<_>, Vec<_>) = risks.into_iter().partition(|risk| accepted.contains(&risk.key));
    let Some(first) = refused.first() else { return Ok(accepted) };
    let lines: String = refused.iter().map(|risk| format!("\n  {risk}")).collect();
    bail!(
        "the configuration is unsafe for production:{lines}\nTo keep a setting on purpose, name it as in --accept {}, or in the \
         list production.accept",
        first.key
    )
}

fn node_secret(config: &Config, name: SecretName, Finding { id, place, state, .. }: &Finding) -> Option<Risk> {
    let (key, consequence, is_needed) = match name {
        SecretName::ApiToken => ("api.token", "the node will not start", !secrets_check::makes_one(config)),
        SecretName::ReplToken => {
            ("api.repl_token", "the management token's holders can act as a node", config.cluster.enabled)
        }
        SecretName::Pepper => ("auth.pepper", "logins after a restart wait for Argon2", true),
    };
    let text = match state {
        State::Absent if is_needed => {
            format!("is missing, so {consequence}; {}", supply(config, id, place))
        }
        state => failure(place, state)?,
    };
    Some(Risk::new(key, text))
}

fn named_secret(config: &Config, Finding { id, place, state, duplicate }: &Finding) -> Option<Risk> {
    let text = match (duplicate, state) {
        (Some(duplicate), _) => format!("{duplicate}; {}", Duplicate::REMEDY),
        (None, State::Absent) => format!("is missing; {}", supply(config, id, place)),
        (None, state) => failure(place, state)?,
    };
    Some(Risk::new(id.short(), text))
}

fn failure(place: &str, state: &State) -> Option<String> {
    let (State::Failed(error) | State::Substitute(error)) = state else { return None };
    Some(format!("{place} {error}; {}", error.remedy()))
}

/// The remedy for a missing secret.
fn supply(config: &Config, id: &SecretId, place: &str) -> String {
    let value = match id {
        SecretId::Webhook(_) => "the output of `echo whsec_$(openssl rand -base64 32)`",
        SecretId::WebhookHeaders(_) => "one line `Name: value` for each header",
        _ => "the output of `openssl rand -hex 32`",
    };
    match config.secrets.provider() {
        SecretsProvider::Environment => format!("set {} to {value}", id.variable()),
        _ => format!("store {value} in {place}"),
    }
}
