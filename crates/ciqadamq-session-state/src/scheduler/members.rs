//! The connected members of a work queue, and the messages that they hold.

mod judged;

use std::collections::{BTreeMap, VecDeque};

use ciqadamq_core::WorkSettings;
use serde::{Deserialize, Serialize};

pub(super) use self::judged::{Candidates, Retry};
use super::window::Window;
use super::{Attempt, LaneId, Place};
use crate::types::after;
use crate::{Millis, SessionId};

/// A deadline that is noticed later than this shows that the log was paused, so that no member could acknowledge.
const LATENESS_MAX: Millis = 5000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Members {
    all: BTreeMap<SessionId, Member>,
    /// Counts the joins and the verdicts.
    clock: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Member {
    /// In the order of their assignment.
    held: VecDeque<Held>,
    /// The number of those that are from failing lanes.
    retries: usize,
    /// The time for the first of them runs from here. That is when it became the first, unless its time was changed.
    oldest_since: Millis,
    window: Window,
    takes_messages: bool,
    /// Whether its latest verdict was a success.
    is_working: bool,
    /// The value of [`Members::clock`] at that verdict, or at its join.
    heard: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Held {
    pub(super) place: Place,
    pub(super) lane: LaneId,
    pub(super) is_retry: bool,
    pub(super) is_deleted: bool,
}

impl Members {
    pub(super) fn join(&mut self, id: SessionId) {
        self.member(id).takes_messages = true;
    }

    pub(super) fn leave(&mut self, id: SessionId) {
        match self.all.get_mut(&id) {
            Some(member) if !member.held.is_empty() => member.takes_messages = false,
            _ => drop(self.all.remove(&id)),
        }
    }

    pub(super) fn contains(&self, id: SessionId) -> bool {
        self.all.contains_key(&id)
    }

    pub(super) fn is_another_working(&self, id: SessionId) -> bool {
        self.all.iter().any(|(other, member)| *other != id && member.is_working)
    }

    pub(super) fn extend_time(&mut self, id: SessionId, now: Millis) {
        if let Some(member) = self.all.get_mut(&id) {
            member.oldest_since = now;
        }
    }

    /// Leaves a member only this time for its oldest message.
    pub(super) fn shorten_time(&mut self, id: SessionId, secs: u32, settings: &WorkSettings) {
        if let Some(member) = self.all.get_mut(&id) {
            member.oldest_since -= Millis::from(settings.ack_wait_secs - secs) * 1000;
        }
    }

    /// The only message of a member that is not known to work, while another member is.
    pub(super) fn unproven_attempt(&self, id: SessionId) -> Option<Held> {
        let member = self.all.get(&id).filter(|member| !member.is_working && member.held.len() == 1)?;
        member.held.front().copied().filter(|_| self.is_another_working(id))
    }

    /// This and the next function choose for a reader, and without `Rules::judges_members`. See [`Candidates`] for the others.
    ///
    /// The member that holds fewest. One with a retry comes last, because that message may crash it.
    ///
    /// A lane that is catching up prefers a member that works. A broken one would otherwise delay its messages one after another.
    pub(super) fn for_fresh(
        &self,
        is_catching_up: bool,
        settings: &WorkSettings,
        has_room: &impl Fn(SessionId, usize) -> bool,
    ) -> Option<SessionId> {
        let free =
            self.all.iter().filter(|(id, member)| member.has_room(settings) && has_room(**id, member.held.len()));
        free.min_by_key(|(_, member)| member.rank_for_fresh(is_catching_up)).map(|(id, _)| *id)
    }

    /// A retry waits for another member that works, and takes the one that succeeded last. If none works, the others take
    /// turns, so that the first to recover is found.
    pub(super) fn for_retry(
        &self,
        failed_by: Option<SessionId>,
        settings: &WorkSettings,
        has_room: &impl Fn(SessionId, usize) -> bool,
    ) -> Option<SessionId> {
        let rank =
            |(id, member): (&SessionId, &Member)| (member.takes_messages, Some(*id) != failed_by, member.is_working);
        let best @ (.., is_working) = self.all.iter().map(rank).max()?;
        let free = self.all.iter().filter(|&(id, member)| {
            let takes_retry = rank((id, member)) == best && member.retries < retries_max(settings);
            takes_retry && member.has_room(settings) && has_room(*id, member.held.len())
        });
        let free = free.map(|(id, member)| (member.heard, *id));
        let (_, id) = if is_working { free.max()? } else { free.min()? };
        Some(id)
    }

    pub(super) fn hold(&mut self, id: SessionId, held: Held, now: Millis) {
        let member = self.member(id);
        if member.held.is_empty() {
            member.oldest_since = now;
        }
        member.retries += usize::from(held.is_retry);
        member.held.push_back(held);
    }

    /// Makes the message that a member has just got its oldest.
    pub(super) fn move_last_to_front(&mut self, id: SessionId) {
        self.member(id).held.rotate_right(1);
    }

    pub(super) fn release(&mut self, id: SessionId, place: Place, attempt: Attempt, now: Millis) -> Option<Held> {
        let member = self.all.get_mut(&id)?;
        let at = member.position_of(place)?;
        let held = member.held.remove(at)?;
        member.retries -= usize::from(held.is_retry);
        if at == 0 {
            member.oldest_since = now;
        }
        if matches!(attempt, Attempt::Succeeded | Attempt::Failed(_)) {
            self.clock += 1;
            member.heard = self.clock;
            member.is_working = attempt == Attempt::Succeeded;
        }
        if attempt == Attempt::Succeeded {
            member.window.note_success(now);
        }
        if !member.takes_messages {
            self.leave(id);
        }
        Some(held)
    }

    pub(super) fn mark_deleted(&mut self, place: Place) {
        let mut held = self.all.values_mut().flat_map(|member| &mut member.held);
        if let Some(held) = held.find(|held| held.place == place) {
            held.is_deleted = true;
        }
    }

    pub(super) fn held(&self) -> impl Iterator<Item = (SessionId, &Held)> {
        self.all.iter().flat_map(|(id, member)| member.held.iter().map(|held| (*id, held)))
    }

    pub(super) fn held_len(&self) -> usize {
        self.all.values().map(|member| member.held.len()).sum()
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = SessionId> {
        self.all.iter().filter(|(_, member)| !member.held.is_empty()).map(|(id, _)| *id)
    }

    /// Whether a member would take another retry if it had room.
    pub(super) fn takes_retry(&self, settings: &WorkSettings) -> bool {
        self.all.values().any(|member| member.takes_messages && member.retries < retries_max(settings))
    }

    /// The lanes that have a message in flight.
    pub(super) fn lanes(&self) -> Vec<LaneId> {
        self.held().map(|(_, held)| held.lane).collect()
    }

    pub(super) fn deadline(&self, settings: &WorkSettings) -> Millis {
        self.all.values().map(|member| member.deadline(settings)).min().unwrap_or(Millis::MAX)
    }

    /// Whether this is the message for which the member is overdue.
    pub(super) fn is_overdue(&self, id: SessionId, place: Place, settings: &WorkSettings, now: Millis) -> bool {
        let overdue = self.all.get(&id).filter(|member| member.deadline(settings) <= now);
        overdue.and_then(|member| member.held.front()).is_some_and(|oldest| oldest.place == place)
    }

    pub(super) fn overdue(&mut self, settings: &WorkSettings, now: Millis) -> Vec<SessionId> {
        for member in
            self.all.values_mut().filter(|member| member.deadline(settings) < now.saturating_sub(LATENESS_MAX))
        {
            member.oldest_since = now;
        }
        self.all.iter().filter(|(_, member)| member.deadline(settings) <= now).map(|(id, _)| *id).collect()
    }

    fn member(&mut self, id: SessionId) -> &mut Member {
        self.all.entry(id).or_insert_with(|| {
            self.clock += 1;
            Member { heard: self.clock, ..Member::default() }
        })
    }
}

impl Member {
    /// The lowest gets the message.
    fn rank_for_fresh(&self, is_catching_up: bool) -> (usize, bool, usize, u64) {
        (self.retries, is_catching_up && !self.is_working, self.held.len(), self.heard)
    }

    fn has_room(&self, settings: &WorkSettings) -> bool {
        self.takes_messages
            && self.held.len() < settings.fixed_window.map_or(self.window.size(), |window| window.get().into())
    }

    fn deadline(&self, settings: &WorkSettings) -> Millis {
        if self.held.is_empty() { Millis::MAX } else { after(self.oldest_since, settings.ack_wait_secs) }
    }

    /// Searches from both ends. Most attempts end oldest first, but a lost connection's messages return newest first.
    fn position_of(&self, place: Place) -> Option<usize> {
        let len = self.held.len();
        (0..len.div_ceil(2)).flat_map(|at| [at, len - 1 - at]).find(|at| self.held[*at].place == place)
    }
}

fn retries_max(settings: &WorkSettings) -> usize {
    settings.fixed_window.map_or(1, |window| usize::from(window.get() / 2).max(1))
}
