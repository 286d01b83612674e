//! The idle connections to one node, and the calls that wait for one.

use std::collections::VecDeque;
use std::time::Duration;

use ciqadamq_core::{Lane, PeerError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::connection::Connection;
use crate::pace::AttemptId;

/// An idle connection is closed before the server's 10 s timeout, so that no call uses one that is closing.
const IDLE: Duration = Duration::from_secs(8);

/// The end of a wait.
pub(crate) type Grant = Result<Connection, PeerError>;

/// The connections that a call can use.
#[derive(Clone, Copy)]
pub(crate) enum Need {
    Any,
    Http,
    Standing,
}

#[derive(Default)]
pub(crate) struct Pool {
    /// The oldest is first. Calls take the newest, so the connections of a burst expire.
    idle: VecDeque<Idle>,
    /// The vital calls are first. The lanes limit the length.
    waiters: VecDeque<Waiter>,
    /// When a connection of each kind last opened or became free.
    http_at: Option<Instant>,
    standing_at: Option<Instant>,
}

struct Idle {
    connection: Connection,
    expires_at: Instant,
}

struct Waiter {
    lane: Lane,
    need: Need,
    /// The first attempt that has started during the wait. An earlier one may have failed before the node returned.
    first_attempt: AttemptId,
    grant: oneshot::Sender<Grant>,
}

impl Need {
    fn is_met_by(self, connection: &Connection) -> bool {
        match self {
            Self::Any => true,
            Self::Http => !connection.is_standing(),
            Self::Standing => connection.is_standing(),
        }
    }
}

impl Pool {
    /// An idle connection that is not known to be closed, and a standing one if possible.
    pub(crate) fn take(&mut self, need: Need, now: Instant) -> Option<Connection> {
        if matches!(need, Need::Any) {
            return self.take(Need::Standing, now).or_else(|| self.take(Need::Http, now));
        }
        loop {
            let newest = self.idle.iter().rposition(|idle| need.is_met_by(&idle.connection))?;
            let Idle { mut connection, expires_at } = self.idle.remove(newest)?;
            if now < expires_at && connection.resume() {
                return Some(connection);
            }
        }
    }

    /// Gives a connection to the first call that waits for one, or else keeps it.
    pub(crate) fn put(&mut self, mut connection: Connection, now: Instant) {
        let progress = if connection.is_standing() { &mut self.standing_at } else { &mut self.http_at };
        *progress = Some(now);
        while let Some(first) = self.waiters.iter().position(|waiter| waiter.need.is_met_by(&connection))
            && let Some(waiter) = self.waiters.remove(first)
        {
            let Err(Ok(unwanted)) = waiter.grant.send(Ok(connection)) else { return };
            connection = unwanted;
        }
        self.idle.push_back(Idle { connection, expires_at: now + IDLE });
    }

    pub(crate) fn wait(&mut self, lane: Lane, need: Need, first_attempt: AttemptId) -> oneshot::Receiver<Grant> {
        let (grant, granted) = oneshot::channel();
        let position = self.waiters.partition_point(|waiter| waiter.lane == Lane::Vital || lane == Lane::Common);
        self.waiters.insert(position, Waiter { lane, need, first_attempt, grant });
        granted
    }

    /// When the pool last got a connection that meets this need.
    pub(crate) fn progress(&self, need: Need) -> Option<Instant> {
        match need {
            Need::Any => self.http_at.max(self.standing_at),
            Need::Http => self.http_at,
            Need::Standing => self.standing_at,
        }
    }

    /// The number of calls that still wait.
    pub(crate) fn waiting(&mut self) -> usize {
        self.waiters.retain(|waiter| !waiter.grant.is_closed());
        self.waiters.len()
    }

    /// Fails the calls that were waiting when this attempt started.
    pub(crate) fn fail(&mut self, attempt: AttemptId, reason: &str) {
        for waiter in std::mem::take(&mut self.waiters) {
            if waiter.first_attempt <= attempt {
                // The call may have given up.
                drop(waiter.grant.send(Err(PeerError::Unreachable(reason.to_owned()))));
            } else {
                self.waiters.push_back(waiter);
            }
        }
    }

    pub(crate) fn close_idle(&mut self) {
        self.idle.clear();
    }

    /// Closes the connections that no call has taken. Returns when the next one expires.
    pub(crate) fn expire(&mut self, now: Instant) -> Option<Instant> {
        self.idle.retain(|idle| now < idle.expires_at);
        self.idle.front().map(|idle| idle.expires_at)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{DuplexStream, duplex};

    use super::*;
    use crate::frame::Framed;

    fn put(pool: &mut Pool, now: Instant) -> DuplexStream {
        let (near, far) = duplex(64);
        pool.put(Connection::standing(Framed::new(Box::new(near)), now), now);
        far
    }

    #[test]
    fn a_closed_or_expired_connection_is_not_taken() {
        let mut pool = Pool::default();
        let now = Instant::now();
        let _open = put(&mut pool, now);
        drop(put(&mut pool, now));
        assert!(pool.take(Need::Any, now).is_some());
        assert!(pool.take(Need::Any, now).is_none());

        let _open = put(&mut pool, now);
        assert!(pool.take(Need::Any, now + IDLE).is_none());
    }

    #[test]
    fn connections_expire_without_a_call() {
        let mut pool = Pool::default();
        let now = Instant::now();
        let _open = put(&mut pool, now);
        assert_eq!(pool.expire(now), Some(now + IDLE));
        assert_eq!(pool.expire(now + IDLE), None);
        assert!(pool.idle.is_empty());
    }

    #[test]
    fn a_doubted_connection_is_kept_only_while_it_is_young() {
        let mut pool = Pool::default();
        let now = Instant::now();
        let _open = put(&mut pool, now);
        let young = pool.take(Need::Any, now).unwrap().doubted(now + Duration::from_secs(1)).unwrap();
        assert!(young.doubted(now + Duration::from_secs(5)).is_none());
    }

    #[test]
    fn a_connection_goes_to_the_first_vital_call_that_can_use_it() {
        let mut pool = Pool::default();
        let common = pool.wait(Lane::Common, Need::Any, 0);
        drop(pool.wait(Lane::Vital, Need::Any, 0));
        let [http, first, second] = [Need::Http, Need::Any, Need::Any].map(|need| pool.wait(Lane::Vital, need, 0));
        let _open = put(&mut pool, Instant::now());
        assert_eq!([common, http, first, second].map(|mut call| call.try_recv().is_ok()), [false, false, true, false]);
    }

    #[test]
    fn a_failed_attempt_does_not_fail_a_later_call() {
        let mut pool = Pool::default();
        let [mut earlier, _later] = [0, 1].map(|attempt| pool.wait(Lane::Common, Need::Any, attempt));
        pool.fail(0, "refused");
        assert!(matches!(earlier.try_recv(), Ok(Err(PeerError::Unreachable(_)))));
        assert_eq!(pool.waiting(), 1);
    }
}
