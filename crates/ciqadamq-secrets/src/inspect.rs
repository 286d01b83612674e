//! Reports, without starting a node, where each secret would come from and whether it is usable.

use std::collections::BTreeMap;

use ciqadamq_core::{Secret, SecretName};
use prometheus::Registry;

use crate::claims::{Claims, Duplicate};
use crate::error::ReadError;
use crate::headers::ConfiguredHeaders;
use crate::id::SecretId;
use crate::metrics::Metrics;
use crate::secrets::{ConfiguredTokens, Setup};
use crate::start::{ONE_ATTEMPT, Origin, Resolved, resolve, resolve_named};

/// The result for one secret, without its value.
#[derive(Debug)]
pub struct Finding {
    /// The secret's name.
    pub name: SecretName,
    /// Where it was looked up: a source, or the configuration.
    pub place: String,
    /// The result.
    pub state: State,
}

/// The result for one named API token or one secret of an HTTP group, without its value.
#[derive(Debug)]
#[non_exhaustive]
pub struct TokenFinding {
    /// The token's secret.
    pub id: SecretId,
    /// Where it was looked up: a source, or the configuration.
    pub place: String,
    /// The result.
    pub state: State,
    /// Set if a node would reject the value that was found.
    pub duplicate: Option<Duplicate>,
}

/// What was found.
#[derive(Debug, PartialEq, Eq)]
pub enum State {
    /// The source has a usable value.
    Usable {
        /// Its version, if the source has versions.
        version: Option<String>,
    },
    /// The configured value applies.
    Configured,
    /// The source failed, and a node would start with the configured value.
    Substitute(ReadError),
    /// The secret does not exist.
    Absent,
    /// The source failed, and no value is configured.
    Failed(ReadError),
}

/// The result of [`examine`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Examination {
    /// One for each secret.
    pub findings: Vec<Finding>,
    /// One for each named API token and each secret of an HTTP group.
    pub tokens: Vec<TokenFinding>,
    /// Problems with the source's own credential.
    pub warnings: Vec<String>,
}

/// The findings of [`examine`].
pub async fn inspect(setup: &Setup) -> Result<Vec<Finding>, prometheus::Error> {
    Ok(examine(setup).await?.findings)
}

/// Asks for all secrets once, tries to renew the source's credential, and then logs out.
pub async fn examine(setup: &Setup) -> Result<Examination, prometheus::Error> {
    examine_with_tokens(setup, ConfiguredTokens::default()).await
}

/// Like [`examine`], and also asks for these named API tokens.
pub async fn examine_with_tokens(setup: &Setup, tokens: ConfiguredTokens) -> Result<Examination, prometheus::Error> {
    examine_with_webhooks(setup, tokens, BTreeMap::new()).await
}

/// Like [`examine_with_tokens`], with the further secrets of [`crate::Secrets::load_with_webhooks`].
pub async fn examine_with_webhooks(
    setup: &Setup,
    tokens: ConfiguredTokens,
    webhooks: BTreeMap<String, Option<Secret>>,
) -> Result<Examination, prometheus::Error> {
    examine_with_headers(setup, tokens, webhooks, &BTreeMap::new()).await
}

/// Like [`examine_with_webhooks`], with the further secrets of [`crate::Secrets::follow_webhook_headers`].
pub async fn examine_with_headers(
    setup: &Setup,
    tokens: ConfiguredTokens,
    webhooks: BTreeMap<String, Option<Secret>>,
    headers: &BTreeMap<String, ConfiguredHeaders>,
) -> Result<Examination, prometheus::Error> {
    let metrics = Metrics::register(&Registry::new())?;
    let mut named = SecretId::of_named(tokens.named, webhooks);
    named.extend(SecretId::of_headers(headers));
    let (own, named) = tokio::join!(read_all(setup, &metrics), resolve_named(setup.source.as_ref(), named, &metrics));
    let claims = Claims::new(tokens.read_only, setup.overlap, own.iter().chain(&named));
    let token = |(id, resolved): (SecretId, Resolved)| {
        let duplicate = claims.claim_first(&id, &resolved).err();
        TokenFinding { place: place(setup, &id), id, state: state(resolved), duplicate }
    };
    let tokens = named.into_iter().map(token).collect();
    let finding = |(name, (id, resolved))| Finding { name, place: place(setup, &id), state: state(resolved) };
    let findings: Vec<_> = SecretName::ALL.into_iter().zip(own).map(finding).collect();
    let mut warnings = Vec::new();
    if let Some(source) = &setup.source {
        let has_failed = |finding: &Finding| matches!(finding.state, State::Failed(_) | State::Substitute(_));
        if !findings.iter().all(has_failed) {
            source.upkeep().await;
            warnings.extend(source.renewal_problem().map(String::from));
        }
        if let Err(error) = source.log_out().await {
            warnings.push(format!(
                "the token of this check stays valid until it expires: the vault {error}; its policy must allow \
                 auth/token/revoke-self"
            ));
        }
    }
    Ok(Examination { findings, tokens, warnings })
}

/// Reads the node's own secrets, in the order of [`SecretName::ALL`].
async fn read_all(setup: &Setup, metrics: &Metrics) -> Vec<(SecretId, Resolved)> {
    let find = async |name| {
        let (id, configured) = (SecretId::Node(name), setup.configured.get(name).cloned());
        let resolved = resolve(setup.source.as_ref(), &id, configured, ONE_ATTEMPT, metrics).await;
        (id, resolved)
    };
    let [api_token, pepper, repl_token] = SecretName::ALL;
    let (api_token, pepper, repl_token) = tokio::join!(find(api_token), find(pepper), find(repl_token));
    vec![api_token, pepper, repl_token]
}

fn state(resolved: Resolved) -> State {
    match resolved {
        Resolved::Value(_, Origin::Source { version }) => State::Usable { version },
        Resolved::Value(_, Origin::Configured) => State::Configured,
        Resolved::Value(_, Origin::Substitute(error)) => State::Substitute(error),
        Resolved::Absent => State::Absent,
        Resolved::Unknown(error) => State::Failed(error),
    }
}

fn place(setup: &Setup, id: &SecretId) -> String {
    match &setup.source {
        Some(source) => id.describe(&**source),
        None => format!("configuration or {}", id.variable()),
    }
}
