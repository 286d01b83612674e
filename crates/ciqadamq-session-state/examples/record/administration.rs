//! Random changes to declared groups and to userids, and logins with a token. They need version 7.

use std::num::{NonZeroU32, NonZeroU64};

use ciqadamq_session_state::{GroupChange, GroupDeclaration, Operation, Token, UseridChange};
use rand::Rng as _;

use crate::history::History;
use crate::mqtt::SUPERUSER;

/// The user `n` has no session.
const USERIDS: [&str; 6] = ["a", "a", "b", "c", "n", SUPERUSER];

impl History {
    /// Most changes concern a group that exists or has ended. Some keys are those of no group at all.
    pub fn change_group(&mut self) {
        let existing = self.state.groups().map(|group| group.key.clone());
        let known = existing.chain(self.state.ended_groups().iter().cloned()).collect();
        let known = self.pick_any(known).filter(|_| self.rng.random_bool(0.7));
        let key = known.unwrap_or_else(|| self.subscription(SUPERUSER).key);
        let change = if self.rng.random_bool(0.2) {
            GroupChange::Delete
        } else {
            GroupChange::Declare(self.group_declaration())
        };
        self.operate(Operation::ChangeGroup(key, Box::new(change)));
    }

    /// Bans are lifted more often than they are set, so that most users can log in most of the time.
    pub fn change_userid(&mut self) {
        let userid = self.pick(&USERIDS);
        let change = match self.rng.random_range(0..10) {
            0 | 1 => UseridChange::LogOut,
            2 => UseridChange::Ban,
            3 => UseridChange::Erase { shared_filters: self.maybe(0.5, &["u/#".into()]).into_iter().collect() },
            _ => UseridChange::LiftBan,
        };
        self.operate(Operation::ChangeUserid(userid.into(), Box::new(change)));
    }

    /// A token that is new or old, or that does not say when it was issued.
    pub fn token(&mut self) -> Token {
        let now_secs = self.now.unsigned_abs() / 1000;
        Token { issued_secs: self.maybe(0.9, &[now_secs + 1, now_secs, now_secs, now_secs - 60]) }
    }

    pub fn group_declaration(&mut self) -> GroupDeclaration {
        GroupDeclaration {
            messages_max: self.maybe(0.3, &[1, 4]).and_then(NonZeroU64::new),
            age_max_secs: self.maybe(0.3, &[1, 20]).and_then(NonZeroU32::new),
            is_durable: self.rng.random_bool(0.8),
            is_closed: self.rng.random_bool(0.1),
        }
    }
}
