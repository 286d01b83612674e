//! Logins, client-id ownership and revocation for sessions that another plugin runs. No sockets, Wills or queues.

mod connection_limit;
pub(crate) mod plugin;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::jwt::claims_superuser;
use ciqadamq_core::{
    AUDIT, AccessRules, Account, Admission, Claim, FilterPrefix, Identity, InternalServices, LineBudgets, LoginVerdict,
    Peers, Permissions, Principal, Principals, Revision, ServiceAction, ServiceRefusal, SessionOwners, Subject,
    UserChange, UserObserver, excerpt,
};
use dashmap::DashMap;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::login::{ExternalVerdict, Judge, Login, Refusal};
use crate::metrics::AuthMetrics;
use crate::pool::HashPool;

/// With fewer passwords waiting, a login is completed even if its client has closed the sending side.
const ABANDON_LOAD: usize = 8;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The running plugin, as [`crate::register_admission`] returns it.
pub struct Authenticator {
    pub(crate) judge: Judge,
    rules: Option<Arc<AccessRules>>,
    principals: Arc<Principals>,
    pool: Arc<HashPool>,
    sessions: Arc<dyn SessionOwners>,
    metrics: Arc<AuthMetrics>,
    defer_unknown: bool,
    /// By tag. One entry for each connection that is being authenticated.
    logins: DashMap<u64, PendingLogin>,
    connecting: connection_limit::Connecting,
    /// The user store reports changes from a thread of its own.
    runtime: Handle,
    log: LineBudgets,
    /// See [`crate::upkeep`].
    tasks: Mutex<JoinSet<()>>,
}

#[derive(Default)]
struct PendingLogin {
    gone: Arc<Notify>,
    verdict: Option<LoginVerdict>,
    detail: Option<String>,
}

impl Authenticator {
    /// Writes the fast verifiers to disk. Call it at shutdown.
    pub fn flush(&self) {
        self.judge.flush();
    }

    /// Exchanges fast verifiers with the other nodes of a cluster from now on, so that a login is fast on all of them once it
    /// has succeeded on one. They need the same pepper. Call it once.
    pub fn share_verifiers(&self, peers: Arc<dyn Peers>, services: &InternalServices) {
        self.judge.upkeep().share(&mut self.tasks.lock(), peers, services);
    }

    /// Records a login, and returns the signal that its client has left.
    pub(crate) fn begin(&self, tag: u64) -> Arc<Notify> {
        self.logins.entry(tag).or_default().gone.clone()
    }

    /// Decides on a login. `plugins` never gets the password of a built-in user. Returns whether the built-in ACL
    /// knows the client.
    pub(crate) async fn authenticate(
        &self,
        login: &Login<'_>,
        plugins: impl Future<Output = ExternalVerdict>,
    ) -> Result<bool, Refusal> {
        let since = std::time::Instant::now();
        let stand_in = self.judge.stand_in_for(login);
        let login_name = login.username.or(stand_in).unwrap_or_default();
        let username = self.username_of(login_name);
        let is_foreign = async |client_id: &str, userid: &str| {
            let is_taken =
                || self.sessions.owner(client_id).is_some_and(|owner| !self.is_owner(username, userid, &owner));
            if !is_taken() {
                return false;
            }
            self.sessions.wait_if_ending(client_id).await;
            is_taken()
        };
        let seen = self.judge.revision();
        let decision = async {
            if self.defer_unknown && stand_in.is_none() {
                let (_, user) = self.judge.look_up(self.judge.split_vhost(username)?.1).await?;
                // Otherwise anybody who signs up under the name of a backend would lock it out.
                let is_outranked = |user: &Account| !user.superuser && login.password.is_some_and(claims_superuser);
                if user.as_ref().is_none_or(is_outranked) {
                    return self.judge.decide_external(login, user.is_some(), plugins, is_foreign).await;
                }
            }
            self.judge.decide(login, is_foreign).await.map(Some)
        };
        let outcome = async {
            let decision = decision.await;
            let needs_confirmation = match &decision {
                // No change of a user makes a token valid, so a storm of expired tokens asks the leader nothing.
                Err(Refusal::External) if self.judge.verifier_for(login).is_some() => false,
                decision => decision.as_ref().is_err_and(|refusal| refusal.may_be_outdated()),
            };
            if needs_confirmation && self.judge.has_changed_since(login_name, seen).await? {
                login.detail.lock().take();
                return self.judge.decide(login, is_foreign).await.map(Some);
            }
            decision
        };
        let outcome = self.judge.record(login, since, outcome.await);
        if let Some(mut pending) = self.logins.get_mut(&login.tag) {
            pending.detail = login.detail.lock().take();
            pending.verdict = match &outcome {
                Ok(principal) => principal.clone().map(LoginVerdict::Accepted),
                Err(Refusal::Braked | Refusal::Busy | Refusal::DirectoryUnavailable | Refusal::Gone) => {
                    Some(LoginVerdict::Unavailable)
                }
                Err(Refusal::TooManyProperties) => Some(LoginVerdict::QuotaExceeded),
                Err(_) => None,
            };
        }
        outcome.map(|principal| principal.is_some() && self.rules.is_some())
    }

    /// A session that was stored without a userid belongs to its user name.
    fn is_owner(&self, username: &str, person: &str, owner: &Identity) -> bool {
        owner.principal.is_none() && owner.username == username || self.person(owner) == person
    }

    /// Whether a login may read what is in another session of the same person.
    fn may_resume(&self, login: &Identity, owner: &Identity) -> bool {
        let is_same_name = login.username == owner.username;
        let Some(new) = &login.principal else { return is_same_name };
        let is_covered = owner.principal.as_ref().map(|old| new.may_read_all_of(old));
        if new.login == Revision::SERVICE {
            // The service is asked about each subscription again.
            is_same_name && owner.principal.as_ref().is_some_and(|old| old.login == Revision::SERVICE)
        } else if new.token_expiry().is_some() && is_covered == Some(true) {
            // A device moves from a password to a token. The broker refuses a token whose userid has a trusted session.
            true
        } else if new.login.is_external() {
            // Nothing revokes the session of an external user who is no longer a superuser.
            is_same_name && is_covered.unwrap_or(self.rules.is_none() || new.subject().superuser)
        } else {
            is_same_name || is_covered == Some(true)
        }
    }

    fn report_removed_subscription(&self, owner: &Identity, filter: &str) {
        self.metrics.unkept.inc();
        if let Some(suppressed) = self.log.spend() {
            warn!(
                target: AUDIT,
                event = "subscription_withdrawn",
                username = owner.username,
                client_id = owner.client_id,
                topic = excerpt(filter),
                suppressed,
                "stored subscription removed: the ACL no longer allows it"
            );
        }
    }

    pub(crate) fn person(&self, who: &Identity) -> String {
        who.principal.as_ref().map_or_else(|| self.judge.person(&who.username), |known| known.userid.to_string())
    }
}

#[async_trait]
impl Admission for Authenticator {
    fn username_of<'a>(&self, login_name: &'a str) -> &'a str {
        self.judge.split_vhost(login_name).map_or(login_name, |(_, username)| username)
    }

    fn implied_username(&self, password: &[u8]) -> Option<String> {
        self.judge.implied_username(password)
    }

    fn anonymous_user(&self) -> Option<&str> {
        self.judge.anonymous_user()
    }

    async fn ignores_credentials(&self, username: Option<&str>, password: Option<&[u8]>) -> bool {
        self.judge.ignores_credentials(username, password).await
    }

    fn abandon(&self, tag: u64) {
        if self.pool.load() >= ABANDON_LOAD {
            self.begin(tag).notify_one();
        }
    }

    fn refusal_detail(&self, tag: u64) -> Option<String> {
        self.logins.get(&tag)?.detail.clone()
    }

    fn take_verdict(&self, tag: u64) -> Option<LoginVerdict> {
        self.logins.remove(&tag)?.1.verdict
    }

    fn claim(&self, login: &Identity, owner: &Identity) -> Claim {
        if owner.principal.as_ref().is_some_and(|principal| principal.is_withdrawn()) {
            return Claim::Replace;
        }
        if self.is_owner(&login.username, &self.person(login), owner) && !is_namesake_of_backend(login, owner) {
            if self.may_resume(login, owner) {
                return Claim::Resume;
            }
            // An identity provider must not be able to discard the session of a built-in user with more rights.
            let has_token = login.principal.as_ref().is_some_and(|new| new.token_expiry().is_some());
            if !has_token || owner.principal.as_ref().is_none_or(|old| old.login.is_external()) {
                return Claim::Replace;
            }
        }
        self.metrics.contested.inc();
        if let Some(suppressed) = self.log.spend() {
            warn!(
                target: AUDIT,
                event = "session_refused",
                reason = "foreign_client_id",
                username = login.username,
                client_id = login.client_id,
                address = login.address.map(tracing::field::display),
                suppressed,
                "session refused"
            );
        }
        Claim::Refuse
    }

    fn confirm(&self, principal: &Principal) -> bool {
        self.judge.confirm(principal).unwrap_or(false)
    }

    fn report_revoked(&self, username: &str, client_id: &str) {
        self.metrics.withdrawn.inc();
        info!(target: AUDIT, event = "session_withdrawn", username, client_id, "session revoked");
    }

    fn may_keep(&self, owner: &Identity, prefix: Option<FilterPrefix<'_>>, filter: &str) -> bool {
        let Some(rules) = &self.rules else { return true };
        let allows = |subject: &Subject<'_>, own: Option<&Permissions>| {
            rules.may_subscribe_with(subject, own, prefix, filter, None).is_ok()
        };
        let is_allowed = match (&owner.principal, self.judge.user(&owner.username)) {
            // The service decides when its user resumes the session.
            (Some(principal), _) if principal.service().is_some() => {
                rules.screen_filter(&principal.subject(), prefix, filter).is_ok()
            }
            (Some(principal), _) => allows(&principal.subject(), principal.permissions().as_deref()),
            // The built-in user of that name can resume the session.
            (None, Ok(Some(user))) if self.judge.backends().delegates_permissions(&user) => {
                rules.screen_filter(&Subject::of(&user, &owner.client_id), prefix, filter).is_ok()
            }
            (None, Ok(Some(user))) => allows(&Subject::of(&user, &owner.client_id), user.permissions().as_ref()),
            // Another plugin decides for its own users.
            (None, _) => true,
        };
        if !is_allowed {
            self.report_removed_subscription(owner, filter);
        }
        is_allowed
    }

    async fn confirm_subscription(
        &self,
        login: &Identity,
        prefix: Option<FilterPrefix<'_>>,
        filter: &str,
        qos: u8,
    ) -> Result<(), ServiceRefusal> {
        let Some(service) = login.principal.as_deref().and_then(Principal::service) else { return Ok(()) };
        let verdict = service.check(ServiceAction::Subscribe { prefix, filter, qos }).await;
        if verdict == Err(ServiceRefusal::Denied) {
            self.report_removed_subscription(login, filter);
        }
        verdict
    }

    fn may_publish(&self, account: &Account, client_id: &str, topic: &str) -> bool {
        let Some(rules) = &self.rules else { return true };
        let superuser = account.superuser && !self.judge.is_anonymous_user(account);
        let subject = Subject { superuser, ..Subject::of(account, client_id) };
        // Only a login can ask the service.
        if self.judge.backends().delegates_permissions(account) {
            return false;
        }
        rules.may_publish_with(&subject, account.permissions().as_ref(), topic).is_ok()
    }

    async fn check_response_topic(&self, principal: &Principal, topic: &str) -> Result<(), ServiceRefusal> {
        match &self.rules {
            Some(rules) => rules.check_response_topic(principal, topic).await,
            None => Ok(()),
        }
    }

    fn may_read(&self, principal: &Principal, topic: &str) -> bool {
        if principal.service().is_some() {
            return false;
        }
        let own = principal.permissions();
        let allows =
            |rules: &AccessRules| rules.may_subscribe_with(&principal.subject(), own.as_deref(), None, topic, None);
        self.rules.as_deref().is_none_or(|rules| allows(rules).is_ok())
    }
}

impl UserObserver for Authenticator {
    fn user_changed(&self, change: &UserChange) {
        self.judge.forget(change.username.as_str(), change.after.as_ref().map(|user| user.valid_from));
        // A revoked session neither sends nor receives from here on. One task each removes them.
        for principal in self.principals.follow(change) {
            let (sessions, metrics) = (self.sessions.clone(), self.metrics.clone());
            self.runtime.spawn(async move {
                metrics.withdrawn.inc();
                let Principal { username, client_id, .. } = &*principal;
                info!(target: AUDIT, event = "session_withdrawn", username, client_id, "session revoked");
                while !sessions.end_if_revoked(client_id).await {
                    sleep(RETRY_INTERVAL).await;
                }
            });
        }
    }

    fn revokes_principals(&self) -> bool {
        true
    }
}

/// Whether an ordinary built-in user asks for the session of an external superuser, whose name and userid it may have.
fn is_namesake_of_backend(login: &Identity, owner: &Identity) -> bool {
    let is_ordinary = |new: &Arc<Principal>| !new.login.is_external() && !new.subject().superuser;
    owner.principal.as_ref().is_some_and(|old| old.login == Revision::EXTERNAL_SUPERUSER)
        && login.principal.as_ref().is_some_and(is_ordinary)
}
