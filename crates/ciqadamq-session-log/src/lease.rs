//! This node's lease: its right to act on its replica without asking the log.
//!
//! A lease that starts at time T is valid once the node has applied everything that was committed before T. Therefore
//! [`LEASE`] after a commit, every node has applied the entry or has no lease.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use openraft::LogIdOptionExt as _;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::types::LogId;

pub(crate) const LEASE: Duration = Duration::from_millis(1500);
/// When another node may rely on the end of a lease. The margin allows for clocks that run at different rates.
pub(crate) const LEASE_OVER: Duration = Duration::from_millis(1550);

/// Whether this node can serve clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Availability {
    /// The replica is current.
    Leased,
    /// The node has no lease, but expects one soon.
    Waiting,
    /// The node cannot reach a leader that has a quorum, or cannot keep up with it.
    NoQuorum,
    /// The node cannot follow the log: it has a disk fault, has diverged, was removed or is closed.
    Excluded,
}

pub(crate) struct Lease {
    origin: Instant,
    /// The end of the lease. This field and the next are microseconds since `origin`.
    until: AtomicU64,
    suspended_until: AtomicU64,
    grants: Mutex<Grants>,
    /// Whether the state has this process, and has not marked it down.
    pub(crate) is_live: AtomicBool,
    pub(crate) is_excluded: AtomicBool,
    pub(crate) has_no_quorum: AtomicBool,
    /// Notified when the availability may have changed.
    pub(crate) changed: Notify,
}

#[derive(Default)]
struct Grants {
    applied: Option<LogId>,
    /// The leases that are not valid yet: the entry that must be applied first, and the end of the lease. An index
    /// would not suffice, because a replica that has diverged may have passed it.
    pending: VecDeque<(LogId, u64)>,
    /// The index that ends the suspension.
    suspended_for: u64,
}

impl Lease {
    pub(crate) fn new() -> Self {
        Self {
            origin: Instant::now(),
            until: AtomicU64::new(0),
            suspended_until: AtomicU64::new(0),
            grants: Mutex::default(),
            is_live: AtomicBool::new(false),
            is_excluded: AtomicBool::new(false),
            has_no_quorum: AtomicBool::new(false),
            changed: Notify::new(),
        }
    }

    pub(crate) fn availability(&self) -> Availability {
        if self.is_excluded.load(SeqCst) {
            Availability::Excluded
        } else if self.is_held() {
            Availability::Leased
        } else if self.has_no_quorum.load(SeqCst) {
            Availability::NoQuorum
        } else {
            Availability::Waiting
        }
    }

    pub(crate) fn is_held(&self) -> bool {
        self.is_current() && self.is_live.load(SeqCst)
    }

    /// Whether the replica has everything that was committed more than [`LEASE`] ago.
    pub(crate) fn is_current(&self) -> bool {
        let now = self.micros(Instant::now());
        self.until.load(SeqCst) > now && self.suspended_until.load(SeqCst) <= now
    }

    /// The last entry that the replica has applied.
    pub(crate) fn applied(&self) -> Option<LogId> {
        self.grants.lock().applied
    }

    /// Records that no entry after `last` was committed before `start`.
    pub(crate) fn grant(&self, last: LogId, start: Instant) {
        let (mut grants, now, until) = (self.grants.lock(), self.micros(Instant::now()), self.micros(start + LEASE));
        grants.pending.retain(|(_, until)| *until > now);
        if grants.pending.back().is_none_or(|last| until > last.1) {
            grants.pending.push_back((last, until));
        }
        self.extend(&mut grants);
    }

    /// Gives up the lease until the replica has applied this committed index. The suspension also ends after
    /// `LEASE_OVER`, because any later lease requires that index.
    pub(crate) fn suspend(&self, index: u64) {
        let mut grants = self.grants.lock();
        grants.suspended_for = grants.suspended_for.max(index);
        self.suspended_until.store(self.micros(Instant::now() + LEASE_OVER), SeqCst);
        self.extend(&mut grants);
    }

    pub(crate) fn exclude(&self) {
        if !self.is_excluded.swap(true, SeqCst) {
            self.changed.notify_waiters();
        }
    }

    /// Records the replica's progress.
    pub(crate) fn advance(&self, applied: Option<LogId>, is_live: bool) {
        let (mut grants, before) = (self.grants.lock(), (self.is_current(), self.is_live.swap(is_live, SeqCst)));
        if applied < grants.applied {
            grants.pending.clear();
            self.until.store(0, SeqCst);
        }
        grants.applied = applied;
        self.extend(&mut grants);
        if before != (self.is_current(), is_live) {
            self.changed.notify_waiters();
        }
    }

    fn extend(&self, Grants { applied, pending, suspended_for }: &mut Grants) {
        while let Some((_, until)) = pending.pop_front_if(|(last, _)| Some(*last) <= *applied) {
            self.until.fetch_max(until, SeqCst);
        }
        if applied.index() >= Some(*suspended_for) {
            self.suspended_until.store(0, SeqCst);
        }
    }

    fn micros(&self, at: Instant) -> u64 {
        at.duration_since(self.origin).as_micros() as u64
    }
}
