//! `ciqadamq secrets check`: checks whether the broker would find its secrets at start-up.

use std::process::ExitCode;

use ciqadamq_config::production::root_only_secrets;
use ciqadamq_config::{Config, SecretsProvider, load, settings};
use ciqadamq_core::SecretName;
use ciqadamq_secrets::{Duplicate, Examination, Finding, SecretId, State, examine};

use crate::args::Global;
use crate::print::{failed, say};

/// The exit code if the broker would find no management token.
pub const NO_SECRET: u8 = 4;

/// Fetches each secret once and prints its state, but never its value.
pub fn run(global: &Global) -> ExitCode {
    let config = match load(&global.overrides()) {
        Ok(loaded) => loaded.config,
        Err(problems) => return failed(&problems),
    };
    match look(&config) {
        Ok(Examination { findings, warnings }) => {
            let mut text: Vec<_> = findings.iter().map(|finding| line(&config, finding)).collect();
            text.extend(warnings.iter().map(|warning| format!("warning: {warning}")));
            let unreadable = root_only_secrets(&config);
            text.extend(unreadable.iter().map(|risk| format!("FAILED: {}", risk.text)));
            match say(&text.join("\n")) {
                Ok(()) => ExitCode::from(code(&config, &findings).max((!unreadable.is_empty()).into())),
                Err(_) => ExitCode::FAILURE,
            }
        }
        Err(error) => failed(&format!("{error:#}")),
    }
}

pub fn look(config: &Config) -> anyhow::Result<Examination> {
    let mut setup = settings::secrets(config)?;
    settings::add_pepper_file(config, &mut setup)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    Ok(runtime.block_on(examine(&setup))?)
}

/// The exit code: 0 if all is well, 1 if a secret failed but the broker would start, and [`NO_SECRET`] if it would not
/// start.
fn code(config: &Config, findings: &[Finding]) -> u8 {
    let no_start = |finding: &&Finding| {
        finding.id == SecretName::ApiToken.into()
            && !makes_one(config)
            && matches!(finding.state, State::Absent | State::Failed(_))
    };
    if findings.iter().any(|finding| no_start(&finding)) {
        return NO_SECRET;
    }
    let is_unusable = |finding: &Finding| match finding.state {
        State::Failed(_) | State::Substitute(_) => true,
        State::Absent => !matches!(finding.id, SecretId::Node(_)),
        State::Usable { .. } | State::Configured => finding.duplicate.is_some(),
    };
    findings.iter().any(is_unusable).into()
}

/// A node without any other source makes a management token at its first start.
pub(crate) fn makes_one(config: &Config) -> bool {
    config.secrets.provider() == SecretsProvider::Environment
}

fn line(config: &Config, Finding { id, place, state, duplicate }: &Finding) -> String {
    if let Some(duplicate) = duplicate {
        return row(id, "FAILED", place, &format!("it {duplicate}; {}", Duplicate::REMEDY));
    }
    let variable = id.variable();
    let (verdict, note) = match state {
        State::Usable { version } => {
            ("usable", version.as_deref().map(|version| format!("version {version}")).unwrap_or_default())
        }
        State::Configured if makes_one(config) => ("usable", String::new()),
        State::Configured => ("usable", format!("not found; using {variable} or the configuration")),
        State::Substitute(error) => {
            ("FAILED", format!("it {error}; {variable} or the configuration would be used; {}", error.remedy()))
        }
        State::Absent if *id == SecretId::Node(SecretName::ApiToken) && makes_one(config) => (
            "none",
            format!("read from {}, which is generated at the first start", config.db.api_token_file().display()),
        ),
        State::Absent => ("none", format!("{}; store the secret, or set {variable}", without(id))),
        State::Failed(error) => {
            ("FAILED", format!("it {error}; {}, or set {variable}; until then {}", error.remedy(), without(id)))
        }
    };
    row(id, verdict, place, &note)
}

fn row(id: &SecretId, verdict: &str, place: &str, note: &str) -> String {
    let separator = if note.is_empty() { "" } else { ": " };
    format!("{:<18} {verdict:<7} {place}{separator}{note}", id.to_string())
}

/// The consequence of a missing secret.
fn without(id: &SecretId) -> &'static str {
    match id {
        SecretId::Node(SecretName::ApiToken) => "the broker will not start",
        SecretId::Node(SecretName::Pepper) => "the fast verifier is off",
        SecretId::Node(SecretName::ReplToken) => "/internal/ is closed or accepts the management token",
        SecretId::Webhook(_) | SecretId::WebhookHeaders(_) => "the messages of its HTTP group wait",
        SecretId::Token(_) => "nobody can use this token",
    }
}
