//! What a node asks a scheduler between two entries. Only [`Scheduler::lane_count`] affects the result of an entry.

use std::sync::Arc;

use super::conduct::Failing;
use super::{LaneId, Place, Scheduler};
use crate::{Millis, SessionId};

impl Scheduler {
    /// The members that hold messages.
    pub(crate) fn holders(&self) -> impl Iterator<Item = SessionId> {
        self.members.holders()
    }

    /// The number of messages that members hold.
    pub(crate) fn held_len(&self) -> usize {
        self.members.held_len()
    }

    /// The messages that members hold for their first attempt, in lanes without a failure.
    pub(crate) fn held_fresh(&self) -> impl Iterator<Item = Place> {
        self.members.held().filter(|(_, held)| !held.is_retry).map(|(_, held)| held.place)
    }

    /// The number of messages in the backlog that are parked, or that wait because of a failure.
    pub(crate) fn delayed_len(&self) -> usize {
        self.parked.len() + self.lanes.waiting_after_failures()
    }

    /// Whether any message waits in a lane, or is held.
    pub(crate) fn has_lanes(&self) -> bool {
        self.lanes.has_active()
    }

    /// The number of lanes with a message that waits or is held.
    pub(crate) fn lane_count(&self) -> usize {
        self.lanes.active_len()
    }

    /// The waiting messages of a lane from a place on, oldest first.
    pub(crate) fn waiting_in(&self, lane: LaneId, from: Place) -> impl Iterator<Item = Place> {
        self.lanes.places_in(lane, from)
    }

    /// The lanes that wait only for room in a reader's window. Those without a failure come first, in their turns.
    pub(crate) fn ready_lanes(&self) -> impl Iterator<Item = LaneId> {
        let takes_retry = self.members.takes_retry(&self.settings);
        self.lanes.fresh().chain(self.lanes.retries().take_while(move |_| takes_retry).map(|(_, lane)| lane))
    }

    /// The lanes after this one that wait or are being retried because of a failure.
    pub(crate) fn delayed_lanes(&self, after: Option<LaneId>) -> impl Iterator<Item = LaneId> {
        // Without order, a failed message has a lane of its own, and is listed as a message.
        self.lanes.delayed_after(after).filter(|lane| self.settings.is_ordered || self.failing.get(lane).is_none())
    }

    /// `None` unless the lane waits.
    pub(crate) fn wait_end(&self, lane: LaneId) -> Option<Millis> {
        self.lanes.wait_end(lane)
    }

    /// The messages of a lane that wait or are held.
    pub(crate) fn len_of(&self, lane: LaneId) -> usize {
        self.lanes.len_of(lane) + self.lanes.in_flight(lane)
    }

    pub(crate) fn held_in(&self, lane: LaneId) -> impl Iterator<Item = Place> {
        let held = self.members.held().filter(move |(_, held)| held.lane == lane).map(|(_, held)| held.place);
        held.take(self.lanes.in_flight(lane))
    }

    /// The failed messages that may have left this lane: the parked ones, and those that have a lane of their own.
    pub(crate) fn failed_outside(&self, lane: LaneId) -> impl Iterator<Item = Place> {
        let parked = self.parked.iter().filter(move |(place, record)| record.lane == lane || record.lane == **place);
        let failing = self.failing.iter().filter(|(place, record)| record.lane == **place);
        parked.chain(failing).map(|(place, _)| *place)
    }

    /// The sender of the latest failing message that a lane has lost.
    pub(crate) fn former_sender(&self, lane: LaneId) -> Option<&Arc<str>> {
        self.judgement.as_ref()?.vacancies.sender(lane)
    }

    pub(crate) fn failing_members(&self) -> impl Iterator<Item = Failing<'_>> {
        self.conducts().into_iter().flat_map(|conducts| conducts.failing())
    }

    /// Whether a message waits for the end of an attempt in this lane.
    ///
    /// A reader holds several rounds of work. The room in its window therefore matters only once it `runs_low`.
    pub(crate) fn awaits_end_in(&self, lane: LaneId, runs_low: bool) -> bool {
        let needs_room = runs_low || !self.is_for_reader();
        self.lanes.has_blocked_message(lane) || needs_room && self.lanes.has_ready()
    }
}
