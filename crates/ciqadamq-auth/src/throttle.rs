//! Decides when a password may be checked.
//!
//! A user name with too many failures is refused. An address with too many is only slowed down, because many users can
//! share it. Its logins then take turns, and a failure keeps its turn for a while. That limits its guesses and its work.
//!
//! The cache and the fast verifiers come before all that. A login that may be a guess waits before it reaches them. It
//! waits for a fixed time and not for a turn, because a guesser behind the user's proxy could take all the turns.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::host_key;
use moka::sync::Cache;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::brake::{Attempt, Brake};
use crate::config::AuthConfig;
use crate::guesses::Guesses;
use crate::login::Refusal;
use crate::rejected::{Fingerprint, Rejected};

/// The checks that run at once in one queue of a throttled address.
const TURNS: usize = 4;
/// How long a check that does not succeed keeps its turn.
const FAILURE_TIME: Duration = Duration::from_millis(500);
/// How long a login that may be a guess waits. Clients wait longer than this for CONNACK.
const GUESS_DELAY: Duration = Duration::from_secs(3);
/// The least recently used queue is forgotten first.
const QUEUES_MAX: u64 = 100_000;

pub(crate) struct Throttle {
    names: Brake,
    addresses: Brake,
    /// Names with a recent failure have a queue of their own, so their retries do not delay other users.
    queues: Cache<Queue, Arc<Semaphore>>,
    rejected: Rejected,
    guesses: Guesses,
    /// The longest wait for permission.
    patience: Duration,
}

#[derive(PartialEq, Eq, Hash)]
struct Queue {
    address: String,
    is_for_retries: bool,
}

/// The permission to check a password. Dropping it counts a failure.
pub(crate) struct Permit<'a> {
    throttle: &'a Throttle,
    credentials: Fingerprint,
    attempts: Vec<Attempt<'a>>,
    turn: Option<Turn>,
}

/// A turn of a throttled address. Dropping it frees it at `ends_at`.
struct Turn {
    permit: Option<OwnedSemaphorePermit>,
    ends_at: Instant,
}

impl Throttle {
    pub(crate) fn new(config: &AuthConfig) -> Self {
        Self {
            names: Brake::new(config.failures_per_user, config.brake_window),
            addresses: Brake::new(config.failures_per_address, config.brake_window),
            queues: Cache::builder().max_capacity(QUEUES_MAX).time_to_idle(config.brake_window).build(),
            rejected: Rejected::new(config.brake_window),
            guesses: Guesses::new(config.failures_per_user, config.brake_window),
            patience: config.hash_deadline,
        }
    }

    /// Asks `knows` whether the cache or a fast verifier accepts a password, and waits first if this may be a guess.
    pub(crate) async fn try_quickly(
        &self,
        name: &str,
        address: Option<IpAddr>,
        password: &[u8],
        knows: impl FnOnce() -> bool,
    ) -> bool {
        let is_host_throttled = || self.addresses.is_braked(&key_of(address));
        if self.guesses.must_wait(name, address, is_host_throttled, Instant::now().into_std()) {
            sleep(GUESS_DELAY).await;
        }
        let is_known = knows();
        if !is_known {
            self.guesses.note(name, address, password, Instant::now().into_std());
        }
        is_known
    }

    /// Reports that Argon2 has accepted a password that [`Self::try_quickly`] did not know.
    pub(crate) fn excuse(&self, name: &str, password: &[u8]) {
        self.guesses.excuse(name, password);
    }

    /// Waits for permission to check these credentials. The name always comes before the address, so no two logins wait
    /// for each other.
    pub(crate) async fn permit(
        &self,
        name: &str,
        address: Option<IpAddr>,
        credentials: &[&[u8]],
    ) -> Result<Permit<'_>, Refusal> {
        let deadline = Instant::now() + self.patience;
        let credentials = self.rejected.fingerprint(credentials);
        let address = key_of(address);
        let by_name = timeout_at(deadline, self.names.attempt(name)).await.map_err(|_| Refusal::Busy)?;
        let mut attempts = vec![by_name.ok_or(Refusal::Braked)?];
        let mut turn = None;
        match timeout_at(deadline, self.addresses.attempt(&address)).await.map_err(|_| Refusal::Busy)? {
            Some(by_address) => attempts.push(by_address),
            None if self.rejected.contains(credentials) => return Err(Refusal::Braked),
            None => {
                let queue = Queue { address, is_for_retries: self.names.has_failed(name) };
                turn = Some(self.wait_for_turn(queue, deadline).await.ok_or(Refusal::Braked)?);
            }
        }
        Ok(Permit { throttle: self, credentials, attempts: attempts.into_iter().map(Attempt::begin).collect(), turn })
    }

    /// Forgets the failures of a name.
    pub(crate) fn reset(&self, name: &str) {
        self.names.reset(name);
        self.guesses.reset(name);
    }

    async fn wait_for_turn(&self, queue: Queue, deadline: Instant) -> Option<Turn> {
        let turns = self.queues.get_with(queue, || Arc::new(Semaphore::new(TURNS)));
        let permit = timeout_at(deadline, turns.acquire_owned()).await.ok()?.ok()?;
        Some(Turn { permit: Some(permit), ends_at: Instant::now() + FAILURE_TIME })
    }
}

impl Permit<'_> {
    /// Whether these credentials were wrong a short time ago.
    pub(crate) fn is_repeated(&self) -> bool {
        self.throttle.rejected.contains(self.credentials)
    }

    /// The password was right.
    pub(crate) fn succeed(self) {
        self.attempts.into_iter().for_each(Attempt::succeed);
        if let Some(mut turn) = self.turn {
            turn.permit = None;
        }
    }

    /// The password was wrong. The same credentials count once in a window.
    pub(crate) fn fail(self) {
        if !self.throttle.rejected.insert(self.credentials) {
            self.cancel();
        }
    }

    /// Nothing was decided, so no failure counts.
    pub(crate) fn cancel(self) {
        self.attempts.into_iter().for_each(Attempt::cancel);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let (Some(permit), ends_at) = (self.permit.take(), self.ends_at) else { return };
        // The turns limit the number of these tasks.
        tokio::spawn(async move {
            sleep_until(ends_at).await;
            drop(permit);
        });
    }
}

fn key_of(address: Option<IpAddr>) -> String {
    address.map(|address| host_key(address).to_string()).unwrap_or_default()
}
