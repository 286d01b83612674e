//! The idle standing connections to one node, and whether to open more.
//!
//! A connection is opened only by a call that holds a place in a lane and finds none idle. The lanes therefore limit the pool.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_core::watched;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use crate::frame::Framed;

/// An idle connection is closed before the server's 10 s timeout, so that no call uses one that is closing.
pub(crate) const IDLE: Duration = Duration::from_secs(8);
/// How long a node's offers are ignored after a failed upgrade.
const UPGRADE_PAUSE: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct Pool(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// The oldest is first. Calls take the newest, so the connections of a burst expire.
    idle: VecDeque<Idle>,
    /// Whether a task runs [`close_expired`].
    is_watched: bool,
    upgrade: Upgrade,
}

struct Idle {
    connection: Framed,
    expires_at: Instant,
}

#[derive(Default, Clone, Copy)]
enum Upgrade {
    #[default]
    NotOffered,
    Offered,
    Failed {
        at: Instant,
    },
}

impl Pool {
    /// An idle connection that is not known to be closed.
    pub(crate) fn take(&self, now: Instant) -> Option<Framed> {
        loop {
            let Idle { mut connection, expires_at } = self.0.lock().idle.pop_back()?;
            if now < expires_at && connection.is_quiet() {
                return Some(connection);
            }
        }
    }

    pub(crate) fn put(&self, connection: Framed) {
        let mut state = self.0.lock();
        state.idle.push_back(Idle { connection, expires_at: Instant::now() + IDLE });
        if !std::mem::replace(&mut state.is_watched, true) {
            drop(state);
            tokio::spawn(watched("idle connections to nodes", close_expired(Arc::downgrade(&self.0))));
        }
    }

    pub(crate) fn close_idle(&self) {
        // The sockets are closed after the lock is released.
        let idle = std::mem::take(&mut self.0.lock().idle);
        drop(idle);
    }

    pub(crate) fn is_upgrade_offered(&self) -> bool {
        matches!(self.0.lock().upgrade, Upgrade::Offered)
    }

    pub(crate) fn upgrade_offered(&self, now: Instant) {
        let mut state = self.0.lock();
        let is_paused = matches!(state.upgrade, Upgrade::Failed { at } if now < at + UPGRADE_PAUSE);
        if !is_paused {
            state.upgrade = Upgrade::Offered;
        }
    }

    pub(crate) fn upgrade_failed(&self, now: Instant) {
        self.0.lock().upgrade = Upgrade::Failed { at: now };
    }

    /// The node is down, and may return with another version.
    pub(crate) fn forget_offer(&self) {
        self.0.lock().upgrade = Upgrade::NotOffered;
    }
}

/// Closes the connections that no call takes. It ends when it finds the pool empty or dropped.
async fn close_expired(pool: Weak<Mutex<State>>) {
    while let Some(next) = pool.upgrade().and_then(|state| state.lock().expire(Instant::now())) {
        sleep_until(next).await;
    }
}

impl State {
    /// Returns when the next connection expires.
    fn expire(&mut self, now: Instant) -> Option<Instant> {
        self.idle.retain(|idle| now < idle.expires_at);
        self.is_watched = !self.idle.is_empty();
        self.idle.front().map(|idle| idle.expires_at)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;

    fn put(pool: &Pool) -> DuplexStream {
        let (near, far) = duplex(64);
        pool.put(Framed::new(Box::new(near)));
        far
    }

    #[tokio::test]
    async fn a_closed_or_expired_connection_is_not_taken() {
        let pool = Pool::default();
        let now = Instant::now();
        let _open = put(&pool);
        drop(put(&pool));
        assert!(pool.take(now).is_some());
        assert!(pool.take(now).is_none());

        let _open = put(&pool);
        assert!(pool.take(Instant::now() + IDLE).is_none());
    }

    #[tokio::test]
    async fn connections_expire_without_a_call() {
        let pool = Pool::default();
        let now = Instant::now();
        let _open = put(&pool);
        let mut state = pool.0.lock();
        let expires_at = state.expire(now).expect("it has not expired yet");
        assert_eq!(state.expire(expires_at), None);
        assert!(state.idle.is_empty() && !state.is_watched);
    }

    #[test]
    fn after_a_failed_upgrade_only_an_offer_after_the_pause_counts() {
        let pool = Pool::default();
        let now = Instant::now();
        pool.upgrade_failed(now);
        pool.upgrade_offered(now + UPGRADE_PAUSE / 2);
        assert!(!pool.is_upgrade_offered());
        pool.upgrade_offered(now + UPGRADE_PAUSE);
        assert!(pool.is_upgrade_offered());
    }
}
