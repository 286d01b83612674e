//! Obtains, renews and replaces the node's own token for the vault.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use ciqadamq_core::Secret;
use serde::Deserialize;
use tokio::sync::Mutex;
use tracing::{debug, info, warn};
use vaultrs::api::auth::approle::requests::LoginWithApproleRequest;
use vaultrs::api::auth::kubernetes::requests::LoginWithKubernetesRequest;
use vaultrs::api::token::requests::{LookupTokenSelfRequest, RenewTokenSelfRequest, RevokeTokenSelfRequest};

use super::call::Api;
use super::config::{Credential, Login};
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

/// A token in use.
struct Lease {
    token: Secret,
    since: Instant,
    /// Its lifetime from `since`. `None` means unlimited or unknown.
    lifetime: Option<Duration>,
    renewable: bool,
    /// Whether the vault has reported its lifetime.
    known: bool,
}

impl Lease {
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
                    Login::Token(Credential::Value(_)) => false,
                    Login::Token(file) => get(file.clone()).await.is_ok_and(|new| new.expose() != token.expose()),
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
        if !lease.known {
            self.learn(api, lease).await?;
        }
        if !lease.known {
            // The operator may correct the policy.
            return Ok(Some(UPKEEP.1));
        }
        if lease.due_in().is_some_and(|due| due.is_zero()) {
            match self.prolong(api, lease).await {
                Err(ReadError::Forbidden) => *place = Some(self.log_in(api).await?),
                outcome => outcome?,
            }
        }
        let next = place.as_ref().and_then(Lease::due_in);
        // A file may hold another token soon; reading it is cheap, and asking about the token shows whether it still works.
        Ok(next.or(match &self.login {
            Login::Token(Credential::Value(_)) => None,
            _ => Some(UPKEEP.1),
        }))
    }

    /// Renews the token. When renewal nears the token's maximum lifetime, this logs in again instead.
    async fn prolong(&self, api: &Api, lease: &mut Lease) -> Result<(), ReadError> {
        let before = lease.lifetime.unwrap_or_default();
        if lease.renewable {
            renew(api, lease).await?;
            if lease.lifetime.is_none_or(|lifetime| lifetime * 2 >= before) {
                return Ok(());
            }
        }
        match &self.login {
            Login::Token(Credential::Value(_)) => {
                self.set_renewal_problem(Some(NOT_RENEWABLE), lease);
                // Stop renewing, so that the problem is reported only once. Reads fail when the token expires.
                lease.lifetime = None;
                Ok(())
            }
            _ => {
                *lease = self.log_in(api).await?;
                Ok(())
            }
        }
    }

    /// Finds out how long a supplied token lives, and whether it may renew itself. It stays unknown if it may not.
    async fn learn(&self, api: &Api, lease: &mut Lease) -> Result<(), ReadError> {
        let needs_renewal = match look_up(api, lease).await {
            Ok(()) => lease.renewable && lease.lifetime.is_some(),
            // A renewal also tells the lifetime.
            Err(ReadError::Forbidden) => true,
            Err(error) => return Err(error),
        };
        // Renewing now shows a missing right while the operator still has time to add it.
        let renewed = if needs_renewal { renew(api, lease).await } else { Ok(()) };
        let problem = match renewed {
            Ok(()) => None,
            Err(ReadError::Forbidden) => Some(RENEWAL_FORBIDDEN),
            Err(ReadError::Status(400)) => Some(NOT_RENEWABLE),
            Err(error) => return Err(error),
        };
        lease.known = problem != Some(RENEWAL_FORBIDDEN);
        self.set_renewal_problem(problem, lease);
        Ok(())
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
                return Ok(Lease { token, since: Instant::now(), lifetime: None, renewable: false, known: false });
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
        let auth = auth(&answer)?;
        let Field::Text(token) = auth.client_token else { return Err(ReadError::Nonsense(AUTH)) };
        info!(method = self.login.method(), lease_secs = auth.lease_duration, "logged in to the vault");
        let lifetime = secs(auth.lease_duration);
        Ok(Lease { token, since: Instant::now(), lifetime, renewable: auth.renewable, known: true })
    }
}

async fn look_up(api: &Api, lease: &mut Lease) -> Result<(), ReadError> {
    #[derive(Deserialize)]
    struct Envelope {
        data: Told,
    }
    #[derive(Deserialize)]
    struct Told {
        ttl: u64,
        #[serde(default)]
        renewable: bool,
    }
    let answer = api.call(LookupTokenSelfRequest {}, Some(&lease.token)).await?;
    answer.check_status()?;
    let Envelope { data } = parse(&answer.body, AUTH)?;
    lease.since = Instant::now();
    lease.lifetime = secs(data.ttl);
    lease.renewable = data.renewable;
    Ok(())
}

async fn renew(api: &Api, lease: &mut Lease) -> Result<(), ReadError> {
    let answer = api.call(RenewTokenSelfRequest { increment: None }, Some(&lease.token)).await?;
    answer.check_status()?;
    let auth = auth(&answer)?;
    lease.since = Instant::now();
    lease.lifetime = secs(auth.lease_duration);
    lease.renewable = auth.renewable;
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

fn auth(answer: &Answer) -> Result<Auth, ReadError> {
    #[derive(Deserialize)]
    struct Envelope {
        auth: Option<Auth>,
    }
    parse::<Envelope>(&answer.body, AUTH)?.auth.ok_or(ReadError::Nonsense(AUTH))
}

/// A lease of 0 seconds never expires.
fn secs(secs: u64) -> Option<Duration> {
    (secs > 0).then(|| Duration::from_secs(secs.min(LEASE_SECS_MAX)))
}

/// Reads a credential on a blocking thread, because it may be in a file.
async fn get(credential: Credential) -> Result<Secret, String> {
    let reading = tokio::task::spawn_blocking(move || credential.get());
    reading.await.unwrap_or_else(|_| Err("the read was interrupted".into()))
}

#[cfg(test)]
mod tests;
