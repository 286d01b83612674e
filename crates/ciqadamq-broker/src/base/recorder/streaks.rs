//! Counts how often each device has failed in the same way on this node. No I/O and no clock.
//!
//! A full table takes no new streak until an old one ends. If it displaced old ones instead, a fault in the app of all
//! users would displace each streak before it is long enough.

use std::collections::BTreeMap;
use std::mem::discriminant;

use ciqadamq_session_state::Millis;

use super::Trouble;

const STREAKS_MAX: usize = 10_000;
const STREAKS_PER_USERID: usize = 10;
/// All logins without a userid share this limit, because their clients may be free to choose a user name.
const STREAKS_WITHOUT_USERID: usize = 1000;
const SWEEP_INTERVAL: Millis = 10_000;

/// A client, with names that are cut to the length of an excerpt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Device {
    pub(crate) client_id: Box<str>,
    pub(crate) username: Box<str>,
    pub(crate) userid: Option<Box<str>>,
}

/// Equal failures of one device. A device has at most one streak for each variant of [`Trouble`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Streak {
    pub(crate) device: Device,
    pub(crate) trouble: Trouble,
    pub(crate) count: u32,
    pub(crate) since: Millis,
    pub(crate) last_at: Millis,
}

#[derive(Default)]
pub(super) struct Streaks {
    by_userid: BTreeMap<Option<Box<str>>, Vec<Streak>>,
    len: usize,
    swept_at: Millis,
}

impl Streaks {
    pub(super) fn note(&mut self, device: Device, trouble: Trouble, now: Millis) {
        self.sweep_if_due(now);
        let new = Streak { device, trouble, count: 1, since: now, last_at: now };
        let own = self.by_userid.get_mut(&new.device.userid).map(Vec::as_mut_slice).unwrap_or_default();
        if let Some(old) = own.iter_mut().find(|old| old.has_place_of(&new)) {
            return old.follow_with(new);
        }
        let own_max = if new.device.userid.is_some() { STREAKS_PER_USERID } else { STREAKS_WITHOUT_USERID };
        if own.len() < own_max && self.len < STREAKS_MAX {
            // Most users have one.
            self.by_userid.entry(new.device.userid.clone()).or_insert_with(|| Vec::with_capacity(1)).push(new);
            self.len += 1;
        }
    }

    /// The streaks that show a stuck device.
    pub(super) fn proven(&mut self, now: Millis) -> impl Iterator<Item = &Streak> {
        self.sweep_if_due(now);
        self.by_userid.values().flatten().filter(move |streak| streak.is_proven() && !streak.has_ended(now))
    }

    fn sweep_if_due(&mut self, now: Millis) {
        if (now - self.swept_at).abs() < SWEEP_INTERVAL {
            return;
        }
        self.by_userid.retain(|_, own| {
            own.retain(|streak| !streak.has_ended(now));
            !own.is_empty()
        });
        self.len = self.by_userid.values().map(Vec::len).sum();
        self.swept_at = now;
    }
}

impl Streak {
    fn has_place_of(&self, new: &Self) -> bool {
        self.device.client_id == new.device.client_id && discriminant(&self.trouble) == discriminant(&new.trouble)
    }

    /// Adds the next failure, or starts again with it.
    fn follow_with(&mut self, next: Self) {
        if self.trouble == next.trouble && !self.has_ended(next.last_at) {
            self.count = self.count.saturating_add(1);
            self.last_at = self.last_at.max(next.last_at);
        } else {
            *self = next;
        }
    }

    fn is_proven(&self) -> bool {
        self.trouble.is_proven_by(self.count, self.last_at - self.since)
    }

    /// A streak also ends if the clock was set back by that much.
    fn has_ended(&self, now: Millis) -> bool {
        (now - self.last_at).abs() > self.trouble.pause_max()
    }
}

#[cfg(test)]
mod tests;
