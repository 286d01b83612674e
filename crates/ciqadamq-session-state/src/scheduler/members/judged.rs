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

/// What the choice of a member needs to know of a retry.
#[derive(Clone, Copy)]
pub(in crate::scheduler) struct Retry {
    pub(in crate::scheduler) failed_by: Option<SessionId>,
    pub(in crate::scheduler) goes_alone: bool,
    pub(in crate::scheduler) may_be_trial: bool,
}

/// How well a member suits a retry. An earlier field counts for more.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    takes_messages: bool,
    is_unbroken: bool,
    /// The message has failed last on another member.
    is_other: bool,
    is_working: bool,
}

impl<R: Fn(SessionId, usize) -> bool> Candidates<'_, R> {
    /// The member that holds fewest. One with a retry comes last, because that message may crash it.
    ///
    /// A lane that is catching up prefers a member that works, so that it does not serve as the trial of a broken one again.
    /// While those are all busy, it may bring another member back.
    pub(in crate::scheduler) fn for_fresh(&self, is_catching_up: bool) -> Option<SessionId> {
        let is_all_busy =
            is_catching_up && !self.with_room().any(|(_, member)| member.is_working && member.held.is_empty());
        let rank = |&(id, member): &(SessionId, &Member)| {
            let is_needed = is_all_busy && self.may_relieve(id, member);
            member.rank_for_fresh(is_catching_up && !is_needed)
        };
        self.free().min_by_key(rank).map(|(id, _)| id)
    }

    /// A retry waits for the members of the best rank. If it `may_be_trial`, a member whose latest attempt has failed may get it instead.
    pub(in crate::scheduler) fn for_retry(&self, retry: Retry) -> Option<SessionId> {
        let best = self.members.best_rank(self.conducts, retry.failed_by)?;
        let rank = |id, member: &Member| member.rank_for_retry(id, self.conducts, retry.failed_by);
        let preferred = self.free().filter(|(id, member)| {
            rank(*id, member) == best && self.conducts.takes_retry(*id, member.retries, retry.goes_alone)
        });
        let mut outranked = self.with_room().filter(|(id, member)| retry.may_be_trial && rank(*id, member) < best);
        let chosen = if best.is_working {
            let trial = || outranked.find(|(id, member)| self.may_relieve(*id, member));
            preferred.min_by_key(|(_, member)| (member.retries, Reverse(member.heard))).or_else(trial)
        } else {
            // No member is known to work, so all take turns, and the first to recover is found.
            let broken =
                outranked.filter(|(id, member)| self.conducts.is_broken(*id) && self.awaits_trial(*id, member));
            broken.chain(preferred).min_by_key(|(_, member)| member.heard)
        };
        chosen.map(|(id, _)| id)
    }

    /// Whether a member may get a message that the busy working members would otherwise get.
    ///
    /// One that hangs would keep it for longer than they do.
    fn may_relieve(&self, id: SessionId, member: &Member) -> bool {
        self.awaits_trial(id, member) && !self.conducts.has_timed_out(id)
    }

    fn awaits_trial(&self, id: SessionId, member: &Member) -> bool {
        !member.is_working && member.held.is_empty() && self.conducts.has_rested(id, self.now)
    }

    /// The members that may get a message now.
    fn free(&self) -> impl Iterator<Item = (SessionId, &Member)> {
        self.with_room().filter(|&(id, member)| {
            let is_due = || member.held.is_empty() && self.conducts.is_trial_due(id, self.has_idle(), self.now);
            !self.conducts.is_broken(id) || is_due()
        })
    }

    fn with_room(&self) -> impl Iterator<Item = (SessionId, &Member)> {
        let members = self.members.all.iter().map(|(id, member)| (*id, member));
        members.filter(|&(id, member)| member.has_room(self.settings) && (self.has_room)(id, member.held.len()))
    }

    /// Whether a member that is not broken could begin with a message at once.
    fn has_idle(&self) -> bool {
        self.members.all.iter().any(|(id, member)| {
            let is_idle = member.takes_messages && member.held.is_empty();
            is_idle && (self.has_room)(*id, 0) && !self.conducts.is_broken(*id)
        })
    }
}

impl Members {
    /// Whether a retry is a trial on this member, because another suits it better.
    pub(in crate::scheduler) fn is_outranked(
        &self,
        id: SessionId,
        conducts: &Conducts,
        failed_by: Option<SessionId>,
    ) -> bool {
        let rank = self.all.get(&id).map(|member| member.rank_for_retry(id, conducts, failed_by));
        rank < self.best_rank(conducts, failed_by)
    }

    fn best_rank(&self, conducts: &Conducts, failed_by: Option<SessionId>) -> Option<Rank> {
        self.all.iter().map(|(id, member)| member.rank_for_retry(*id, conducts, failed_by)).max()
    }
}

impl Member {
    fn rank_for_retry(&self, id: SessionId, conducts: &Conducts, failed_by: Option<SessionId>) -> Rank {
        Rank {
            takes_messages: self.takes_messages,
            is_unbroken: !conducts.is_broken(id),
            is_other: Some(id) != failed_by,
            is_working: self.is_working,
        }
    }
}
