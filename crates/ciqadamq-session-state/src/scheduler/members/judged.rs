//! Chooses among members whose conduct is known.

use std::cmp::Reverse;

use ciqadamq_core::WorkSettings;

use super::{Member, Members};
use crate::scheduler::conduct::Conducts;
use crate::{Millis, SessionId};

/// The members of a queue at one moment.
pub(in crate::scheduler) struct Candidates<'a, R> {
    pub(in crate::scheduler) members: &'a Members,
    pub(in crate::scheduler) conducts: &'a Conducts,
    pub(in crate::scheduler) settings: &'a WorkSettings,
    /// It gets a member and the number of messages that it holds.
    pub(in crate::scheduler) has_room: &'a R,
    pub(in crate::scheduler) now: Millis,
}

impl<R: Fn(SessionId, usize) -> bool> Candidates<'_, R> {
    /// The member that holds fewest. One with a retry comes last, because that message may crash it.
    ///
    /// A lane that is catching up prefers a member that works, so that it does not serve as the trial of a broken one again.
    pub(in crate::scheduler) fn for_fresh(&self, is_catching_up: bool) -> Option<SessionId> {
        self.free().min_by_key(|(_, member)| member.rank_for_fresh(is_catching_up)).map(|(id, _)| id)
    }

    /// A retry waits for another member that works. If those are busy, a rested one may show that it works too.
    /// That is never a broken one, and never with a message that has returned, whose next return would cost a long wait.
    pub(in crate::scheduler) fn for_retry(&self, failed_by: Option<SessionId>, goes_alone: bool) -> Option<SessionId> {
        let rank = |id: SessionId, member: &Member| {
            (member.takes_messages, !self.conducts.is_broken(id), Some(id) != failed_by, member.is_working)
        };
        let best @ (.., is_working) = self.members.all.iter().map(|(id, member)| rank(*id, member)).max()?;
        let takers = || self.free().filter(|(id, member)| self.conducts.takes_retry(*id, member.retries, goes_alone));
        let preferred = takers().filter(|(id, member)| rank(*id, member) == best);
        let chosen = if is_working {
            preferred.min_by_key(|(_, member)| (member.retries, Reverse(member.heard)))
        } else {
            // The members take turns, so that the first to recover is found.
            preferred.min_by_key(|(_, member)| member.heard)
        };
        let is_rested = |(id, member): &(SessionId, &Member)| {
            let is_untried = Some(*id) != failed_by && !member.is_working && !self.conducts.is_broken(*id);
            !goes_alone && is_untried && self.conducts.has_rested(*id, self.now)
        };
        chosen.or_else(|| takers().find(is_rested)).map(|(id, _)| id)
    }

    /// The members that may get a message now.
    fn free(&self) -> impl Iterator<Item = (SessionId, &Member)> {
        self.members.all.iter().map(|(id, member)| (*id, member)).filter(|&(id, member)| {
            let is_due = || member.held.is_empty() && self.conducts.is_trial_due(id, self.has_idle(), self.now);
            let is_allowed = !self.conducts.is_broken(id) || is_due();
            is_allowed && member.has_room(self.settings) && (self.has_room)(id, member.held.len())
        })
    }

    /// Whether a member that is not broken could begin with a message at once.
    fn has_idle(&self) -> bool {
        self.members.all.iter().any(|(id, member)| {
            let is_idle = member.takes_messages && member.held.is_empty();
            is_idle && (self.has_room)(*id, 0) && !self.conducts.is_broken(*id)
        })
    }
}
