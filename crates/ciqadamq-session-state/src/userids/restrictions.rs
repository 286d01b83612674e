//! The bans and the times of the logouts, which decide whether a userid may log in.

use std::ops::Bound::Excluded;

use serde::{Deserialize, Serialize};

use crate::collections::PagedMap;
use crate::{Millis, Refusal, State, Token};

/// The most banned userids. A further ban is refused.
pub const BANS_MAX: usize = 1_000_000;
/// The most userids whose logout is remembered. A further one displaces the oldest, whose tokens are the likeliest to have
/// expired.
pub(super) const LOGOUTS_MAX: usize = 1_000_000;

/// What an administrator has decided about the logins of one userid.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Restriction {
    /// The start of its ban, if it is banned.
    pub banned_at: Option<Millis>,
    /// Its latest logout. A ban and an erasure count as one.
    pub logged_out_at: Option<Millis>,
}

/// The order of the fields is part of the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Restrictions {
    pub(crate) bans: PagedMap<Box<str>, Millis>,
    pub(crate) logouts: PagedMap<Box<str>, Millis>,
    #[serde(skip)]
    logouts_by_time: PagedMap<(Millis, Box<str>), ()>,
}

impl Restriction {
    /// Whether it allows a login with this token, or with a password if there is none.
    ///
    /// A token states its time in whole seconds, so one from the second of the logout may be older than that.
    pub fn admits(self, token: Option<Token>) -> bool {
        let is_logged_out = self.logged_out_at.zip(token).is_some_and(|(logout, token)| {
            token.issued_secs.is_none_or(|issued| issued <= logout.max(0).unsigned_abs() / 1000)
        });
        self.banned_at.is_none() && !is_logged_out
    }
}

impl State {
    /// The ban and the logout of a userid. It has neither before version 7.
    pub fn restriction(&self, userid: &str) -> Restriction {
        self.data.restrictions.of(userid)
    }

    /// The banned userids that sort after this one, in order. The empty string lists all.
    pub fn bans_after<'a>(&'a self, userid: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        self.data.restrictions.bans.range_from::<str>(Excluded(userid)).map(|(userid, _)| &**userid)
    }
}

impl Restrictions {
    pub(crate) fn of(&self, userid: &str) -> Restriction {
        Restriction { banned_at: self.bans.get(userid).copied(), logged_out_at: self.logouts.get(userid).copied() }
    }

    /// Derives the order that a snapshot leaves out.
    pub(crate) fn with_order(mut self) -> Self {
        for (userid, at) in self.logouts.iter() {
            self.logouts_by_time.insert((*at, userid.clone()), ());
        }
        self
    }

    /// A repeated ban keeps its first time.
    pub(super) fn ban(&mut self, userid: &str, at: Millis, count_max: usize) -> Result<(), Refusal> {
        if self.bans.get(userid).is_some() {
            return Ok(());
        }
        if self.bans.len() >= count_max {
            return Err(Refusal::TooManyBans);
        }
        self.bans.insert(userid.into(), at);
        Ok(())
    }

    pub(super) fn lift_ban(&mut self, userid: &str) {
        self.bans.remove(userid);
    }

    pub(super) fn log_out(&mut self, userid: &str, at: Millis, count_max: usize) {
        let at = self.forget_logout(userid).map_or(at, |earlier| earlier.max(at));
        self.logouts.insert(userid.into(), at);
        self.logouts_by_time.insert((at, userid.into()), ());
        if self.logouts.len() > count_max {
            let oldest = self.logouts_by_time.iter().next().map(|((_, userid), ())| userid.clone());
            if let Some(userid) = oldest {
                self.forget_logout(&userid);
            }
        }
    }

    fn forget_logout(&mut self, userid: &str) -> Option<Millis> {
        let at = self.logouts.remove(userid)?;
        self.logouts_by_time.remove(&(at, Box::from(userid)));
        Some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_logout_beyond_the_limit_displaces_the_oldest_and_no_ban() {
        let mut all = Restrictions::default();
        all.ban("bob", 2, 2).unwrap();
        for (userid, at) in [("ann", 1), ("bob", 2), ("ann", 3), ("cy", 4)] {
            all.log_out(userid, at, 2);
        }
        assert_eq!(["ann", "bob", "cy"].map(|userid| all.of(userid).logged_out_at), [Some(3), None, Some(4)]);
        assert!(!all.of("bob").admits(None));
    }

    #[test]
    fn a_ban_beyond_the_limit_is_refused_until_another_is_lifted() {
        let mut all = Restrictions::default();
        assert_eq!(
            ["ann", "ann", "bob"].map(|userid| all.ban(userid, 1, 1)),
            [Ok(()), Ok(()), Err(Refusal::TooManyBans)]
        );
        all.lift_ban("ann");
        assert_eq!(all.ban("bob", 2, 1), Ok(()));
    }
}
