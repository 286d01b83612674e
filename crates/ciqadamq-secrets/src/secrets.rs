//! The secrets of a node: read at start, watched while it runs.

mod groups;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Condition, Health, LookedAgain, Secret, SecretName, SecretRefresh, SecretSource, watched};
use parking_lot::Mutex;
use prometheus::Registry;
use tokio::task::JoinHandle;
use tracing::warn;

use self::groups::FollowedHeaders;
use crate::claims::{Claims, Duplicate};
use crate::error::ReadError;
use crate::headers::ConfiguredHeaders;
use crate::id::SecretId;
use crate::metrics::Metrics;
use crate::slot::{Before, First, Slot, Trouble};
use crate::source::Source;
use crate::start::{Origin, Resolved, StartError, resolve, resolve_named};

/// The condition in `/ready`.
const CONDITION: &str = "secrets";
const RENEWAL_CONDITION: &str = "secrets-renewal";
/// A node that stops does not wait long for a vault that is down.
const LOG_OUT_WAIT: Duration = Duration::from_secs(2);

/// The values from the configuration. They apply if there is no source, or if it fails at start-up.
#[derive(Debug, Clone, Default)]
pub struct Configured {
    /// The management token.
    pub api_token: Option<Secret>,
    /// The key of the fast verifiers.
    pub pepper: Option<Secret>,
    /// The token of `/internal/*`.
    pub repl_token: Option<Secret>,
    /// The read-only token, whose value no named token may have. No source holds it.
    pub read_token: Option<Secret>,
    /// The names of the named API tokens, each with its value if the configuration has one.
    pub tokens: BTreeMap<String, Option<Secret>>,
    /// The names of the HTTP groups, each with its signing secret if the configuration has one.
    pub webhook_secrets: BTreeMap<String, Option<Secret>>,
    /// The names of the HTTP groups, each with its extra headers.
    pub webhook_headers: BTreeMap<String, ConfiguredHeaders>,
}

impl Configured {
    /// The value under a name.
    pub fn get(&self, name: SecretName) -> Option<&Secret> {
        match name {
            SecretName::ApiToken => self.api_token.as_ref(),
            SecretName::Pepper => self.pepper.as_ref(),
            SecretName::ReplToken => self.repl_token.as_ref(),
        }
    }

    /// The named tokens and the groups' signing secrets, each with its configured value.
    pub(crate) fn named(&self) -> BTreeMap<SecretId, Option<Secret>> {
        let tokens = self.tokens.iter().map(|(name, value)| (SecretId::Token(name.as_str().into()), value.clone()));
        let webhooks =
            self.webhook_secrets.iter().map(|(name, value)| (SecretId::Webhook(name.as_str().into()), value.clone()));
        tokens.chain(webhooks).collect()
    }
}

/// Where secrets come from.
#[derive(Clone)]
pub struct Setup {
    /// The source, which is asked first. With `None`, only the configuration applies.
    pub source: Option<Arc<dyn Source>>,
    /// The values from the configuration.
    pub configured: Configured,
    /// How long to retry a failing source at start-up.
    pub start_timeout: Duration,
    /// How long the previous token stays valid after a rotation.
    pub overlap: Duration,
}

/// The current secrets, shared by all parts of the broker.
///
/// Each node of a cluster reads them itself. If a node learns of a rotation late, the others accept its old token
/// during the overlap. It rereads the token at the latest when one of them presents the new one.
pub struct Secrets {
    source: Option<Arc<dyn Source>>,
    /// The values that do not change while the node runs.
    fixed: BTreeMap<SecretId, Secret>,
    slots: Vec<Arc<Slot>>,
    /// By the group's name. A reload can add and remove them.
    headers: Mutex<BTreeMap<String, FollowedHeaders>>,
    troubles: Arc<Mutex<BTreeMap<SecretId, String>>>,
    health: Arc<Health>,
    metrics: Metrics,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl Secrets {
    /// The token with which this node authenticates to other nodes.
    fn peer_token(&self) -> Option<Secret> {
        match self.current(SecretName::ReplToken) {
            None if self.is_known(SecretName::ReplToken) => self.current(SecretName::ApiToken),
            token => token,
        }
    }

    /// Reads all secrets concurrently, and retries for up to `start_timeout`.
    ///
    /// Fails without a management token. If the replication token can be neither read nor found in the configuration,
    /// `/internal/*` stays closed until the source responds. Without a pepper, each login costs an Argon2 hash.
    /// A named token or a group's secret without a value only causes a warning.
    pub async fn load(setup: Setup, health: Arc<Health>, registry: &Registry) -> Result<Self, StartError> {
        let Setup { source, configured, start_timeout, overlap } = setup;
        let metrics = Metrics::register(registry)?;
        let named = configured.named();
        let ids = SecretName::ALL.map(SecretId::Node);
        let [api_id, pepper_id, repl_id] = &ids;
        let (api_token, pepper, repl_token) = tokio::join!(
            resolve(source.as_ref(), api_id, configured.api_token, start_timeout, &metrics),
            resolve(source.as_ref(), pepper_id, configured.pepper, start_timeout, &metrics),
            resolve(source.as_ref(), repl_id, configured.repl_token, start_timeout, &metrics),
        );
        if let (Some(source), Resolved::Absent | Resolved::Unknown(_)) = (&source, &api_token) {
            log_out(&**source).await;
            return Err(refusal(&**source, api_token, start_timeout));
        }
        if let Resolved::Unknown(error) = &pepper {
            warn!(secret = %SecretName::Pepper, %error, remedy = error.remedy(), instead = SecretName::Pepper.variable(),
                "secret cannot be read; starting without a pepper, so each user's first login runs Argon2");
        }
        if let Resolved::Unknown(error) = &repl_token {
            warn!(secret = %SecretName::ReplToken, %error, remedy = error.remedy(), instead = SecretName::ReplToken.variable(),
                "secret cannot be read; /internal/ stays closed until it is available");
        }
        // The source has had its time to come up, and a node needs no named token to start.
        let named = resolve_named(source.as_ref(), named, &metrics).await;
        if let Some(source) = &source {
            named.iter().for_each(|(id, resolved)| warn_if_missing(&**source, id, resolved));
        }
        let troubles: Arc<Mutex<BTreeMap<SecretId, String>>> = Arc::default();
        let mut slots = Vec::new();
        let [api_id, pepper_id, repl_id] = ids;
        // The pepper may not change while a node runs.
        let mut fixed = BTreeMap::from_iter(value(pepper).map(|pepper| (pepper_id, pepper)));
        let watched: Vec<_> = [(api_id, api_token), (repl_id, repl_token)].into_iter().chain(named).collect();
        let claims = Arc::new(Claims::new(configured.read_token, overlap, &watched));
        match &source {
            None => {
                for (id, resolved) in watched {
                    match claims.claim_first(&id, &resolved) {
                        Ok(()) => fixed.extend(value(resolved).map(|secret| (id, secret))),
                        Err(error) => warn!(secret = %id, %error, remedy = Duplicate::REMEDY, "secret rejected"),
                    }
                }
            }
            Some(source) => {
                let ids: Vec<_> = watched.iter().map(|(id, _)| id.clone()).collect();
                metrics.watch(&ids, registry)?;
                let trouble = announce(troubles.clone(), health.clone());
                for (name, resolved) in watched {
                    let error = match &resolved {
                        Resolved::Unknown(error) | Resolved::Value(_, Origin::Substitute(error)) => Some(error.clone()),
                        _ => None,
                    };
                    let duplicate = claims.claim_first(&name, &resolved).err();
                    let first = match resolved {
                        _ if duplicate.is_some() => First::Unknown,
                        Resolved::Value(secret, Origin::Source { .. }) => First::Source(secret),
                        Resolved::Value(secret, _) => First::Substitute(secret),
                        Resolved::Absent => First::Absent,
                        Resolved::Unknown(_) => First::Unknown,
                    };
                    let slot = Slot::new(
                        name,
                        source.clone(),
                        overlap,
                        first,
                        metrics.clone(),
                        trouble.clone(),
                        claims.clone(),
                    );
                    if let Some(duplicate) = duplicate {
                        slot.reject(&duplicate);
                    } else if let Some(error) = error {
                        slot.failed_at_start(&error);
                    }
                    slots.push(Arc::new(slot));
                }
            }
        }
        let secrets = Self {
            source,
            fixed,
            slots,
            headers: Mutex::default(),
            troubles,
            health,
            metrics,
            tasks: Mutex::default(),
        };
        secrets.show();
        secrets.follow_webhook_headers(&configured.webhook_headers).await;
        Ok(secrets)
    }

    /// Key of the fast verifier, as it was at start.
    pub fn pepper(&self) -> Option<Secret> {
        self.current(SecretName::Pepper)
    }

    /// The value in force of the named API token `name`.
    pub fn token(&self, name: &str) -> Option<Secret> {
        self.value_of(&SecretId::Token(name.into()))
    }

    /// Whether the secret's value or its absence is known. It is unknown until a failed source responds.
    pub fn is_known(&self, name: SecretName) -> bool {
        self.slot(&name.into()).is_none_or(|slot| slot.is_known())
    }

    /// Calls `observer` with every new value from now on, or with `None` when a source that had failed reports that the
    /// secret does not exist. It runs before any task that waits for that value continues, and must not block.
    pub fn observe(&self, observer: impl Fn(SecretName, Option<&Secret>) + Clone + Send + Sync + 'static) {
        for slot in &self.slots {
            if let &SecretId::Node(name) = slot.name() {
                let observer = observer.clone();
                slot.observe(Box::new(move |_, value| observer(name, value)));
            }
        }
    }

    /// Like [`Self::observe`], for the named API tokens. `None` also says that a token's secret has been deleted.
    pub fn observe_tokens(&self, observer: impl Fn(&str, Option<&Secret>) + Clone + Send + Sync + 'static) {
        for slot in &self.slots {
            let observer = observer.clone();
            slot.observe(Box::new(move |id, value| {
                if let SecretId::Token(name) = id {
                    observer(name, value);
                }
            }));
        }
    }

    /// Begins to watch; call it once, in a runtime. Without a source there is nothing to watch.
    pub fn watch(&self) {
        let Some(source) = &self.source else { return };
        let mut tasks = self.tasks.lock();
        tasks
            .extend(self.slots.iter().map(|slot| tokio::spawn(watched("the refresh of a secret", slot.clone().run()))));
        tasks.push(tokio::spawn(watched(
            "the vault's token",
            keep_alive(source.clone(), self.health.clone(), self.metrics.clone()),
        )));
    }

    /// Ends the watching, and revokes the token that this node has obtained from its vault. The values stay in force.
    pub async fn close(&self) {
        self.stop();
        if let Some(source) = &self.source {
            log_out(&**source).await;
        }
    }

    /// Ends the watching; the values stay in force.
    pub fn stop(&self) {
        for task in self.tasks.lock().drain(..) {
            task.abort();
        }
        for followed in self.headers.lock().values() {
            followed.task.abort();
        }
    }

    fn slot(&self, id: &SecretId) -> Option<&Arc<Slot>> {
        self.slots.iter().find(|slot| slot.name() == id)
    }

    /// The current value of a secret, as its source gives it.
    pub fn value_of(&self, id: &SecretId) -> Option<Secret> {
        match self.slot(id) {
            Some(slot) => slot.current(),
            None => self.fixed.get(id).cloned(),
        }
    }

    async fn reread(&self, id: SecretId, known: &(dyn Fn() -> bool + Send + Sync)) -> LookedAgain {
        match self.slot(&id) {
            Some(slot) => slot.look_again(known).await,
            // A configured value cannot change before the next start.
            None => LookedAgain::Asked,
        }
    }

    fn show(&self) {
        if self.source.is_some() {
            self.health.set(CONDITION, condition(&self.troubles.lock()));
        }
    }
}

impl SecretSource for Secrets {
    fn current(&self, name: SecretName) -> Option<Secret> {
        self.value_of(&name.into())
    }

    fn peer_tokens(&self) -> Vec<Secret> {
        let before = |name| self.slot(&SecretId::Node(name)).and_then(|slot| slot.before());
        let before = match self.current(SecretName::ReplToken) {
            None => before(SecretName::ApiToken),
            Some(_) => match before(SecretName::ReplToken) {
                // Before a replication token existed, the nodes used the management token.
                Some(Before::Absent) => self.current(SecretName::ApiToken).map(Before::Value),
                before => before,
            },
        };
        let before = match before {
            Some(Before::Value(secret)) => Some(secret),
            Some(Before::Absent) | None => None,
        };
        self.peer_token().map(|current| std::iter::once(current).chain(before).collect()).unwrap_or_default()
    }
}

#[async_trait]
impl SecretRefresh for Secrets {
    async fn look_again(&self, name: SecretName, known: &(dyn Fn() -> bool + Send + Sync)) -> LookedAgain {
        self.reread(name.into(), known).await
    }

    async fn look_again_at_token(&self, name: &str, known: &(dyn Fn() -> bool + Send + Sync)) -> LookedAgain {
        self.reread(SecretId::Token(name.into()), known).await
    }
}

impl Drop for Secrets {
    fn drop(&mut self) {
        self.stop();
    }
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secrets(redacted)")
    }
}

/// Keeps the source's own credential alive, and shows in `/ready` if that is impossible.
async fn keep_alive(source: Arc<dyn Source>, health: Arc<Health>, metrics: Metrics) {
    loop {
        let next = source.upkeep().await;
        let problem = source.renewal_problem();
        metrics.renewal_failed(problem.is_some());
        match problem {
            Some(problem) => health.set(RENEWAL_CONDITION, Condition::Degraded(problem.into())),
            None => health.remove(RENEWAL_CONDITION),
        }
        let Some(next) = next else { return };
        tokio::time::sleep(next).await;
    }
}

async fn log_out(source: &dyn Source) {
    let outcome = tokio::time::timeout(LOG_OUT_WAIT, source.log_out()).await;
    if let Err(error) = outcome.unwrap_or(Err(ReadError::Timeout(LOG_OUT_WAIT))) {
        warn!(%error, "this node's vault token was not revoked; it stays valid until it expires");
    }
}

fn warn_if_missing(source: &dyn Source, id: &SecretId, resolved: &Resolved) {
    let (source, instead) = (source.describe(id), id.variable());
    let user = if id.is_of_group() { "HTTP group" } else { "API token" };
    match resolved {
        Resolved::Value(..) => {}
        Resolved::Absent => {
            warn!(secret = %id, %source, instead, "secret not found; this {user} works once it is stored");
        }
        Resolved::Unknown(error) => {
            warn!(secret = %id, %source, %error, remedy = error.remedy(), instead,
                "secret cannot be read; this {user} works once it is available");
        }
    }
}

fn value(resolved: Resolved) -> Option<Secret> {
    match resolved {
        Resolved::Value(secret, _) => Some(secret),
        Resolved::Absent | Resolved::Unknown(_) => None,
    }
}

fn refusal(source: &dyn Source, api_token: Resolved, tried: Duration) -> StartError {
    let name = SecretName::ApiToken;
    let source_name = source.describe(&name.into());
    match api_token {
        Resolved::Unknown(error) => StartError::NoAnswer { name, source_name, error, tried_secs: tried.as_secs() },
        Resolved::Value(..) | Resolved::Absent => StartError::NoValue { name, source_name },
    }
}

/// Returns a callback that records each secret's problem and shows them in `/ready`.
fn announce(troubles: Arc<Mutex<BTreeMap<SecretId, String>>>, health: Arc<Health>) -> Trouble {
    Arc::new(move |name, trouble| {
        let mut troubles = troubles.lock();
        let changed = match trouble {
            Some(text) => troubles.insert(name.clone(), text.clone()).as_ref() != Some(&text),
            None => troubles.remove(name).is_some(),
        };
        if changed {
            health.set(CONDITION, condition(&troubles));
        }
    })
}

fn condition(troubles: &BTreeMap<SecretId, String>) -> Condition {
    if troubles.is_empty() {
        return Condition::Met;
    }
    Condition::Degraded(troubles.iter().map(|(name, text)| format!("{name}: {text}")).collect::<Vec<_>>().join("; "))
}

#[cfg(test)]
mod tests;
