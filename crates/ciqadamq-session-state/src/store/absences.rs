//! Counts each user's offline sessions, so that the store can end one of the user who has most.

use std::collections::{BTreeMap, BTreeSet};

/// A user keeps this many offline sessions in any case.
const KEPT_SESSIONS: u32 = 5;

/// The users are the keys of their userids.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Absences {
    by_user: BTreeMap<u64, u32>,
    /// The counts above [`KEPT_SESSIONS`], each with its user.
    ranked: BTreeSet<(u32, u64)>,
}

impl Absences {
    /// The users who have more than they keep in any case. The one with most comes first.
    pub(crate) fn users_with_many(&self) -> impl Iterator<Item = u64> {
        self.ranked.iter().rev().map(|(_, user)| *user)
    }

    /// Follows one session. Each argument is its user, if it counts at that time.
    pub(super) fn change(&mut self, before: Option<u64>, after: Option<u64>) {
        if before != after {
            before.inspect(|user| self.update(*user, |count| count - 1));
            after.inspect(|user| self.update(*user, |count| count + 1));
        }
    }

    fn update(&mut self, user: u64, step: impl FnOnce(u32) -> u32) {
        let count = self.by_user.entry(user).or_default();
        self.ranked.remove(&(*count, user));
        *count = step(*count);
        if *count > KEPT_SESSIONS {
            self.ranked.insert((*count, user));
        } else if *count == 0 {
            self.by_user.remove(&user);
        }
    }
}
