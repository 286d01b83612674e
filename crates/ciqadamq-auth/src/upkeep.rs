//! Background work that keeps reconnect storms short: passing on fast verifiers, deleting outdated ones, and a warning without them.

mod protocol;
mod receiver;
mod sender;

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::{InternalServices, Peers, UserDirectory, watched};
use tokio::sync::broadcast;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::sleep;
use tracing::warn;

use crate::fast::{FastVerdicts, is_worth_keeping};
use crate::metrics::AuthMetrics;
use crate::verifiers::Verifiers;

/// Verifiers that are read or sent at once, and the pause after them. A pass over a million takes about a minute.
const PAGE: usize = 500;
const PAGE_PAUSE: Duration = Duration::from_millis(20);
/// New verifiers that wait for one peer. With more, the peer is sent all verifiers again.
const BACKLOG: usize = 16_384;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ERASURE_CHECK_MAX: Duration = Duration::from_secs(60);
const SWEEP_INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Fewer users are hashed in under half a minute of one core, with the default parameters.
const MANY_USERS: u64 = 1000;
const COUNT_INTERVAL: Duration = Duration::from_secs(60);

/// What the tasks work with.
#[derive(Clone)]
pub(crate) struct Upkeep {
    pub(crate) fast: Arc<FastVerdicts>,
    pub(crate) directory: Arc<dyn UserDirectory>,
    pub(crate) metrics: Arc<AuthMetrics>,
    /// The time of one hash, divided by the hashing threads.
    pub(crate) time_per_login: Duration,
}

impl Upkeep {
    /// Starts the work that a single node has too.
    pub(crate) fn start(&self, tasks: &mut JoinSet<()>) {
        match self.fast.verifiers() {
            Some(verifiers) => {
                tasks.spawn(watched("the expiry of verifiers", self.clone().sweep_regularly(verifiers.clone())))
            }
            None => tasks.spawn(watched("the warning of login storms", self.clone().warn_of_storms())),
        };
    }

    /// Starts to remove the names of deleted users from the verifiers' files within `limit`, unless that is zero.
    pub(crate) fn erase_within(&self, tasks: &mut JoinSet<()>, limit: Duration) {
        if let Some(verifiers) = self.fast.verifiers().filter(|_| !limit.is_zero()) {
            tasks.spawn(watched("the erasure of verifiers", self.clone().erase_regularly(verifiers.clone(), limit)));
        }
    }

    /// Starts to exchange verifiers with the other nodes.
    pub(crate) fn share(&self, tasks: &mut JoinSet<()>, peers: Arc<dyn Peers>, services: &InternalServices) {
        services.offer(protocol::SERVICE, Arc::new(receiver::Receiver::new(self.clone())));
        let Some(verifiers) = self.fast.verifiers() else { return };
        let learned = broadcast::Sender::new(BACKLOG);
        tasks.spawn(watched(
            "the exchange of verifiers",
            sender::run(self.clone(), verifiers.clone(), peers, learned.clone()),
        ));
        // Sending fails only while there is no peer.
        self.fast.on_learned(move |username| drop(learned.send(username.clone())));
    }

    /// A change of a user deletes its verifier, but not one that this node applies while it starts.
    async fn sweep_regularly(self, verifiers: Arc<Verifiers>) {
        loop {
            let is_done = self.sweep(&verifiers).await.is_some();
            sleep(if is_done { SWEEP_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    async fn erase_regularly(self, verifiers: Arc<Verifiers>, limit: Duration) {
        loop {
            sleep(ERASURE_CHECK_MAX.min(limit / 16)).await;
            // The sweep finds the users who were deleted during the last rewrite, after it had copied their entries.
            if !verifiers.has_removal_older_than(limit / 2) || self.sweep(&verifiers).await.is_none() {
                continue;
            }
            let verifiers = verifiers.clone();
            let rewritten = spawn_blocking(move || verifiers.rewrite()).await;
            if let Err(error) = rewritten.unwrap_or_else(|panic| Err(panic.into())) {
                warn!(%error, "the names of deleted users were not erased from the fast verifiers");
            }
        }
    }

    /// `None` if the directory or the database is unavailable.
    async fn sweep(&self, verifiers: &Arc<Verifiers>) -> Option<()> {
        let mut after = Vec::new();
        loop {
            let page = verifiers.page(&after, PAGE)?;
            for (name, stored) in &page {
                let user = self.directory.get(&String::from_utf8_lossy(name)).ok()?;
                if !user.is_some_and(|user| is_worth_keeping(&verifiers.pepper, &user, stored)) {
                    verifiers.remove(name, stored);
                }
            }
            let Some((last, _)) = page.last() else { return Some(()) };
            after = last.to_vec();
            sleep(PAGE_PAUSE).await;
        }
    }

    /// Warns again whenever the number of users has doubled.
    async fn warn_of_storms(self) {
        let mut threshold = MANY_USERS;
        loop {
            let users = self.directory.status().users;
            if users >= threshold {
                threshold = 2 * users;
                let storm_secs = (self.time_per_login.as_secs_f64() * users as f64).ceil() as u64;
                warn!(
                    users,
                    storm_secs,
                    "no pepper is set: after a restart or failover, logging all users in again takes about storm_secs seconds; set AUTH_PEPPER, the same on every node"
                );
            }
            sleep(COUNT_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use ciqadamq_core::{PasswordHash, Secret, User, Username};
    use prometheus::Registry;

    use super::*;
    use crate::login::tests::directory_of_alice;

    #[tokio::test]
    async fn a_sweep_deletes_the_verifiers_of_old_passwords_and_deleted_users() {
        let dir = tempfile::tempdir().unwrap();
        let upkeep = Upkeep {
            fast: Arc::new(FastVerdicts::open(Duration::ZERO, Some(Secret::new("pepper")), dir.path())),
            directory: directory_of_alice("pw"),
            metrics: Arc::new(AuthMetrics::new(&Registry::new()).unwrap()),
            time_per_login: Duration::ZERO,
        };
        let verifiers = upkeep.fast.verifiers().unwrap();
        let password = Secret::new("pw");
        let alice = User::clone(&upkeep.directory.get("alice").unwrap().unwrap());
        let earlier = User { password: PasswordHash("old".into()), ..alice.clone() };
        let deleted = User { username: Username::new("bob").unwrap(), ..alice.clone() };
        upkeep.fast.learn(&earlier, &password);
        upkeep.fast.learn(&deleted, &password);
        upkeep.sweep(verifiers).await.unwrap();
        assert_eq!(verifiers.page(b"", 2), Some(Vec::new()));

        upkeep.fast.learn(&alice, &password);
        upkeep.sweep(verifiers).await.unwrap();
        assert!(upkeep.fast.knows(&alice, &password));
    }
}
