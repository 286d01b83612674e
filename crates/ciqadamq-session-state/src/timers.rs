//! The deadlines of all tables, in the order in which they are due.

use std::collections::BTreeSet;

use crate::events::WatchKey;
use crate::{Millis, SessionId, ShareId};

/// The subject of a deadline. The order of the variants decides between equal times, so it must not change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    Session(SessionId),
    Share(ShareId),
    Retained(Box<str>),
    Will(Box<str>),
    Revocation(Box<str>),
    Stream(Box<str>),
    Absence(Box<str>),
    Watch(WatchKey),
    InputQueues,
}

/// Each owner registers its own deadlines. The deadlines of sessions, groups and streams are updated with their counts.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Timers(BTreeSet<(Millis, Timer)>);

impl Timers {
    /// `Millis::MAX` means never, and needs no entry.
    pub(crate) fn set(&mut self, timer: Timer, at: Millis) {
        let is_new = at == Millis::MAX || self.0.insert((at, timer));
        debug_assert!(is_new, "a timer is set twice");
    }

    pub(crate) fn cancel(&mut self, timer: Timer, at: Millis) {
        let was_set = at == Millis::MAX || self.0.remove(&(at, timer));
        debug_assert!(was_set, "a timer is cancelled that was not set");
    }

    /// `None` stands for a value that does not exist.
    pub(crate) fn change(&mut self, timer: impl Fn() -> Timer, before: Option<Millis>, after: Option<Millis>) {
        if before != after {
            before.inspect(|at| self.cancel(timer(), *at));
            after.inspect(|at| self.set(timer(), *at));
        }
    }

    pub(crate) fn next(&self) -> Option<Millis> {
        self.0.first().map(|(at, _)| *at)
    }

    pub(crate) fn due(&self, now: Millis) -> impl Iterator<Item = &Timer> {
        self.0.iter().take_while(move |(at, _)| *at <= now).map(|(_, timer)| timer)
    }
}
