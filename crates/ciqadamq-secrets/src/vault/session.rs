//! Obtains, renews and replaces the node's own token for the vault.

use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ciqadamq_core::Secret;
use serde::Deserialize;
use tokio::sync::Mutex;
use tracing::{debug, info, warn};
use vaultrs::api::auth::approle::requests::LoginWithApproleRequest;
use vaultrs::api::auth::kubernetes::requests::LoginWithKubernetesRequest;
use vaultrs::api::token::requests::{LookupTokenSelfRequest, RenewTokenSelfRequest, RevokeTokenSelfRequest};

use super::call::Api;
use super::config::{Credential, Login};
use super::end::Keeper;
use crate::error::ReadError;
use crate::http::Answer;
use crate::json::{Field, parse};
use crate::refusal::{Fingerprint, LastRefusal};
use crate::slot::STAY_AWAY;

/// Names the expected response in errors.
const AUTH: &str = "valid token information";
/// The shortest interval between logins after a refusal, because every login leaves a lease in the vault.
const LOGIN_AT_LEAST: Duration = Duration::from_secs(60);
/// Five invalid logins lock an AppRole for all nodes, and only 15 minutes without one reset the count.
/// An hour leaves such a gap even if three nodes retry at different times.
const INVALID_LOGIN_PAUSE: Duration = Duration::from_secs(3600);
/// The shortest and the longest interval between checks of the token. The maximum applies even to a long-lived token,
/// which may be revoked and replaced by one that needs renewing.
const UPKEEP: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// The pause after a failed check, and the shortest pause after a 429.
const UPKEEP_AGAIN: Duration = Duration::from_secs(5);
/// Leases are capped at this length, so that adding one to an `Instant` cannot overflow.
const LEASE_SECS_MAX: u64 = 10 * 366 * 24 * 3600;

const RENEWAL_FORBIDDEN: &str = "the vault refuses to renew the token, which may expire; check that it is valid, and \
    that its policy allows auth/token/lookup-self and auth/token/renew-self";
const NOT_RENEWABLE: &str = "the vault token will expire and cannot be renewed; replace it";
/// The vault's warning about a renewal that has met the token's maximum lifetime. No field of a response says so.
const CAPPED: &str = "TTL value is capped";

/// A token in use.
struct Lease {
    token: Secret,
    since: Instant,
    /// Its lifetime from `since`. `None` means unlimited or unknown.
    lifetime: Option<Duration>,
    renewable: bool,
    /// Whether the vault has reported its lifetime.
    known: bool,
    /// When the vault has issued it, if that is known.
    issued_at: Option<SystemTime>,
    keeper: Keeper,
    /// From then on, the end of its maximum lifetime is near. `None` if no such end is known.
    warn_at: Option<Instant>,
}

/// What the vault says about a token. All numbers are seconds.
#[derive(Deserialize)]
struct Details {
    ttl: u64,
    #[serde(default)]
    renewable: bool,
    creation_time: Option<u64>,
    #[serde(default)]
    creation_ttl: u64,
    #[serde(default)]
    explicit_max_ttl: u64,
    /// The route that has issued it.
    #[serde(default)]
    path: String,
}

impl Lease {
    fn new(token: Secret) -> Self {
        Self {
            token,
            since: Instant::now(),
            lifetime: None,
            renewable: false,
            known: false,
            issued_at: None,
            keeper: Keeper::Person,
            warn_at: None,
        }
    }

    fn age(&self) -> Duration {
        self.issued_at.and_then(|at| at.elapsed().ok()).unwrap_or_default()
    }

    /// Notes that no renewal keeps the token for longer than `left`.
    fn note_end(&mut self, left: Duration) {
        let warn_at = Instant::now() + self.keeper.warning_in(self.age(), left);
        self.warn_at = Some(self.warn_at.map_or(warn_at, |earlier| earlier.min(warn_at)));
    }

    fn is_ending(&self) -> bool {
        self.warn_at.is_some_and(|at| at <= Instant::now())
    }

    fn is_over(&self) -> bool {
        self.lifetime.is_some_and(|lifetime| self.since.elapsed() >= lifetime)
    }

    /// The time until renewal, which is due at two thirds of the lifetime.
    fn due_in(&self) -> Option<Duration> {
        Some((self.lifetime? * 2 / 3).saturating_sub(self.since.elapsed()))
    }
}

pub(super) struct Session {
    login: Login,
    refusal: LastRefusal,
    /// Held during a login, because all concurrent readers need its token.
    lease: Mutex<Option<Lease>>,
    renewal_problem: parking_lot::Mutex<Option<&'static str>>,
}

impl Session {
    pub(super) fn new(login: Login, refusal_file: Option<PathBuf>) -> Self {
        Self {
            login,
            refusal: LastRefusal::new(refusal_file),
            lease: Mutex::new(None),
            renewal_problem: parking_lot::Mutex::default(),
        }
    }

    /// A token to read with.
    pub(super) async fn token(&self, api: &Api) -> Result<Secret, ReadError> {
        let mut lease = self.lease.lock().await;
        if let Some(lease) = lease.as_ref().filter(|lease| !lease.is_over()) {
            return Ok(lease.token.clone());
        }
        let new = self.log_in(api).await?;
        Ok(lease.insert(new).token.clone())
    }

    /// Handles a refused token. If another one is available, this drops the refused one and returns `true`.
    pub(super) async fn give_up(&self, token: &Secret) -> bool {
        let mut lease = self.lease.lock().await;
        match &*lease {
            // Another task has already replaced it.
            Some(current) if current.token.expose() != token.expose() => true,
            Some(current) => {
                let another = match &self.login {
                    Login::Token(credential) => is_replaced(credential, token).await,
                    Login::AppRole { .. } | Login::Kubernetes { .. } => current.since.elapsed() >= LOGIN_AT_LEAST,
                };
                if another {
                    *lease = None;
                }
                another
            }
            None => true,
        }
    }

    /// Renews or replaces the token if that is due. Returns the time until the next check.
    pub(super) async fn upkeep(&self, api: &Api) -> Option<Duration> {
        let mut place = self.lease.lock().await;
        let outcome = self.look_after(api, &mut place).await;
        match outcome {
            Ok(next) => next.map(|next| next.clamp(UPKEEP.0, UPKEEP.1)),
            Err(ReadError::RateLimited { retry_after }) => Some(retry_after.unwrap_or(STAY_AWAY).max(UPKEEP_AGAIN)),
            Err(error) => {
                // Reads fail for the same reason and report it, so this is only a debug message.
                debug!(%error, "cannot check or renew the vault token");
                Some(UPKEEP_AGAIN)
            }
        }
    }

    pub(super) fn renewal_problem(&self) -> Option<&'static str> {
        *self.renewal_problem.lock()
    }

    /// Revokes the token of a role. A token that the operator has supplied is not this node's to revoke.
    pub(super) async fn log_out(&self, api: &Api) -> Result<(), ReadError> {
        if let Login::Token(_) = self.login {
            return Ok(());
        }
        let lease = self.lease.lock().await.take();
        let Some(lease) = lease.filter(|lease| !lease.is_over()) else { return Ok(()) };
        let answer = api.call(RevokeTokenSelfRequest {}, Some(&lease.token)).await?;
        // The vault does not store a batch token, and so cannot revoke it.
        if answer.status == 400 { Ok(()) } else { answer.check_status() }
    }

    /// Logs a problem once, when it begins.
    fn set_renewal_problem(&self, problem: Option<&'static str>, lease: &Lease) {
        let before = std::mem::replace(&mut *self.renewal_problem.lock(), problem);
        if let Some(problem) = problem.filter(|_| problem != before) {
            let left = lease.lifetime.map(|lifetime| lifetime.saturating_sub(lease.since.elapsed()));
            warn!(left_secs = left.map(|left| left.as_secs()), "{problem}");
        } else if problem.is_none() && before.is_some() {
            info!("the vault token can be renewed again");
        }
    }

    async fn look_after(&self, api: &Api, place: &mut Option<Lease>) -> Result<Option<Duration>, ReadError> {
        let lease = match place {
            Some(lease) if !lease.is_over() => lease,
            _ => place.insert(self.log_in(api).await?),
        };
        let Login::Token(credential) = &self.login else { return self.keep_login(api, lease).await };
        if lease.is_ending() && is_replaced(credential, &lease.token).await {
            *lease = self.log_in(api).await?;
        }
        let kept = if lease.known { prolong(api, lease).await } else { learn(api, credential, lease).await };
        if let Err(ReadError::Forbidden) = kept {
            self.set_renewal_problem(Some(RENEWAL_FORBIDDEN), lease);
            // The operator may correct the policy, or replace the token.
            *place = None;
            return Ok(Some(UPKEEP.1));
        }
        kept?;
        self.set_renewal_problem(lease.is_ending().then_some(NOT_RENEWABLE), lease);
        let renewal_in = lease.due_in().filter(|_| lease.renewable);
        let warning_in = lease.warn_at.and_then(|at| at.checked_duration_since(Instant::now()));
        // A file may hold another token soon.
        let reading_in = matches!(credential, Credential::File(_)).then_some(UPKEEP.1);
        Ok([renewal_in, warning_in, reading_in].into_iter().flatten().min())
    }

    /// Renews the token of a role if that is due. When renewal nears its maximum lifetime, this logs in again instead.
    async fn keep_login(&self, api: &Api, lease: &mut Lease) -> Result<Option<Duration>, ReadError> {
        if lease.due_in().is_some_and(|due| due.is_zero()) {
            let before = lease.lifetime.unwrap_or_default();
            let is_kept = match prolong(api, lease).await {
                Ok(()) => lease.renewable && lease.lifetime.is_none_or(|lifetime| lifetime * 2 >= before),
                Err(ReadError::Forbidden) => false,
                Err(error) => return Err(error),
            };
            if !is_kept {
                *lease = self.log_in(api).await?;
            }
        }
        Ok(lease.due_in().or(Some(UPKEEP.1)))
    }

    async fn call_approle(&self, api: &Api, login: LoginWithApproleRequest) -> Result<Answer, ReadError> {
        let fingerprint =
            Fingerprint::of(&[&api.base, api.namespace(), &login.mount, &login.role_id, &login.secret_id]);
        let refused = ReadError::Login("role id or secret id refused, or the role is locked");
        self.refusal.check(fingerprint, &refused).await?;
        let answer = api.call(login, None).await?;
        let pause = match answer.status {
            400 | 401 => INVALID_LOGIN_PAUSE,
            // The role is locked or the method is not enabled, so the credentials may be valid.
            403 => LOGIN_AT_LEAST,
            _ => return Ok(answer),
        };
        self.refusal.record(fingerprint, pause).await;
        Err(refused)
    }

    async fn log_in(&self, api: &Api) -> Result<Lease, ReadError> {
        let file = ReadError::File;
        let text = |secret: &Secret| String::from_utf8_lossy(secret.expose()).into_owned();
        let answer = match &self.login {
            Login::Token(credential) => {
                let token = get(credential.clone()).await.map_err(file)?;
                return Ok(Lease::new(token));
            }
            Login::AppRole { mount, role_id, secret_id } => {
                let role_id = get(role_id.clone()).await.map_err(file)?;
                let secret_id = match secret_id {
                    Some(secret_id) => text(&get(secret_id.clone()).await.map_err(file)?),
                    None => String::new(),
                };
                let login = LoginWithApproleRequest { mount: mount.clone(), role_id: text(&role_id), secret_id };
                self.call_approle(api, login).await?
            }
            Login::Kubernetes { mount, role, jwt_file } => {
                let hint = |problem| format!("{problem} (deploy/kubernetes/vault mounts the service account token)");
                let jwt = get(Credential::File(jwt_file.clone())).await.map_err(hint).map_err(file)?;
                let login = LoginWithKubernetesRequest { mount: mount.clone(), role: role.clone(), jwt: text(&jwt) };
                api.call(login, None).await?
            }
        };
        if let 400..=403 = answer.status {
            return Err(ReadError::Login("role or service account refused"));
        }
        if answer.status == 404 {
            return Err(ReadError::Login("no such auth method at this path"));
        }
        answer.check_status()?;
        let Grant { auth, .. } = parse(&answer.body, AUTH)?;
        let Field::Text(token) = auth.client_token else { return Err(ReadError::Nonsense(AUTH)) };
        info!(method = self.login.method(), lease_secs = auth.lease_duration, "logged in to the vault");
        let lifetime = secs(auth.lease_duration);
        Ok(Lease { lifetime, renewable: auth.renewable, known: true, ..Lease::new(token) })
    }
}

/// Renews a token if that is possible and due.
async fn prolong(api: &Api, lease: &mut Lease) -> Result<(), ReadError> {
    let is_due = lease.renewable && lease.due_in().is_some_and(|due| due.is_zero());
    if is_due { renew(api, lease, None).await } else { Ok(()) }
}

/// Finds out how long a supplied token can live. It renews the token too, which shows a missing right while the
/// operator still has time to add it.
async fn learn(api: &Api, credential: &Credential, lease: &mut Lease) -> Result<(), ReadError> {
    let learnt = match look_up(api, lease).await {
        Ok(details) => find_end(api, credential, lease, details).await,
        // A renewal also tells the lifetime.
        Err(ReadError::Forbidden) => renew(api, lease, None).await,
        Err(error) => Err(error),
    };
    match learnt {
        Err(ReadError::Status(400)) => {
            lease.renewable = false;
            lease.note_end(Duration::ZERO);
        }
        outcome => outcome?,
    }
    lease.known = true;
    Ok(())
}

async fn find_end(api: &Api, credential: &Credential, lease: &mut Lease, details: Details) -> Result<(), ReadError> {
    lease.since = Instant::now();
    lease.lifetime = secs(details.ttl);
    lease.renewable = details.renewable;
    lease.issued_at = details.creation_time.and_then(|secs| UNIX_EPOCH.checked_add(Duration::from_secs(secs)));
    if matches!(credential, Credential::File(_)) && details.path.contains("/login") {
        lease.keeper = Keeper::Agent { first_lease: Duration::from_secs(details.creation_ttl) };
    }
    let Some(lifetime) = lease.lifetime else { return Ok(()) };
    if !lease.renewable {
        lease.note_end(lifetime);
        return Ok(());
    }
    // A periodic token ignores the length of a renewal, and only this limit ends it.
    if let Some(life) = secs(details.explicit_max_ttl) {
        lease.note_end(life.saturating_sub(lease.age()));
    }
    // The limits of the vault and of a role show only in a renewal that asks for more. The second one restores the
    // lease that the operator has chosen. The present lease may be that of another node's first renewal.
    renew(api, lease, Some(LEASE_SECS_MAX)).await?;
    renew(api, lease, Some(details.creation_ttl)).await
}

async fn look_up(api: &Api, lease: &Lease) -> Result<Details, ReadError> {
    #[derive(Deserialize)]
    struct Envelope {
        data: Details,
    }
    let answer = api.call(LookupTokenSelfRequest {}, Some(&lease.token)).await?;
    answer.check_status()?;
    Ok(parse::<Envelope>(&answer.body, AUTH)?.data)
}

/// Without `wanted_secs`, the vault chooses the length of the lease.
async fn renew(api: &Api, lease: &mut Lease, wanted_secs: Option<u64>) -> Result<(), ReadError> {
    let request = RenewTokenSelfRequest { increment: wanted_secs.map(|secs| format!("{secs}s")) };
    let answer = api.call(request, Some(&lease.token)).await?;
    answer.check_status()?;
    let Grant { auth, warnings } = parse(&answer.body, AUTH)?;
    lease.since = Instant::now();
    lease.lifetime = secs(auth.lease_duration);
    lease.renewable = auth.renewable;
    let is_capped = warnings.into_iter().flatten().any(|warning| warning.contains(CAPPED));
    if let Some(left) = lease.lifetime.filter(|_| is_capped || !auth.renewable) {
        lease.note_end(left);
    }
    debug!(lease_secs = auth.lease_duration, "vault token renewed");
    Ok(())
}

#[derive(Deserialize)]
struct Auth {
    client_token: Field,
    #[serde(default)]
    lease_duration: u64,
    #[serde(default)]
    renewable: bool,
}

/// The response to a login or a renewal.
#[derive(Deserialize)]
struct Grant {
    auth: Auth,
    warnings: Option<Vec<String>>,
}

/// A lease of 0 seconds never expires.
fn secs(secs: u64) -> Option<Duration> {
    (secs > 0).then(|| Duration::from_secs(secs.min(LEASE_SECS_MAX)))
}

async fn is_replaced(credential: &Credential, token: &Secret) -> bool {
    get(credential.clone()).await.is_ok_and(|new| new.expose() != token.expose())
}

/// Reads a credential on a blocking thread, because it may be in a file.
async fn get(credential: Credential) -> Result<Secret, String> {
    let reading = tokio::task::spawn_blocking(move || credential.get());
    reading.await.unwrap_or_else(|_| Err("the read was interrupted".into()))
}

#[cfg(test)]
mod tests;
