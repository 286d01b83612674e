//! Reports, without starting a node, where each secret would come from and whether it is usable.

use ciqadamq_core::SecretName;
use prometheus::Registry;

use crate::claims::{Claims, Duplicate};
use crate::error::ReadError;
use crate::id::SecretId;
use crate::metrics::Metrics;
use crate::secrets::Setup;
use crate::start::{ONE_ATTEMPT, Origin, Resolved, resolve, resolve_named};

/// The result for one secret, without its value.
#[derive(Debug)]
pub struct Finding {
    /// The secret.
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
pub struct Examination {
    /// One for each secret, the node's own first.
    pub findings: Vec<Finding>,
    /// Problems with the source's own credential.
    pub warnings: Vec<String>,
}

/// Asks for all secrets once, tries to renew the source's credential, and then logs out.
pub async fn examine(setup: &Setup) -> Result<Examination, prometheus::Error> {
    let metrics = Metrics::register(&Registry::new())?;
    let mut named = setup.configured.named();
    named.extend(SecretId::of_headers(&setup.configured.webhook_headers));
    let (own, named) = tokio::join!(read_all(setup, &metrics), resolve_named(setup.source.as_ref(), named, &metrics));
    let claims = Claims::new(setup.configured.read_token.clone(), setup.overlap, own.iter().chain(&named));
    let finding = |id, resolved, duplicate| Finding { place: place(setup, &id), id, state: state(resolved), duplicate };
    let mut findings: Vec<_> = own.into_iter().map(|(id, resolved)| finding(id, resolved, None)).collect();
    let has_failed = |finding: &Finding| matches!(finding.state, State::Failed(_) | State::Substitute(_));
    let has_responded = !findings.iter().all(has_failed);
    for (id, resolved) in named {
        let duplicate = claims.claim_first(&id, &resolved).err();
        findings.push(finding(id, resolved, duplicate));
    }
    let mut warnings = Vec::new();
    if let Some(source) = &setup.source {
        if has_responded {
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
    Ok(Examination { findings, warnings })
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
        Some(source) => source.describe(id),
        None => format!("configuration or {}", id.variable()),
    }
}
