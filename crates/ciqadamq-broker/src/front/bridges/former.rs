//! Keeps each sender's order between a work queue and the queues that an edit has replaced by it.
//!
//! During a rolling restart both queues take messages, and two nodes read them. Later the new queue's session reads both.
//! In either phase the reader of the new queue looks into the former one's lanes, so the other reader need not know of it.

use std::collections::BTreeSet;

use ciqadamq_session_state::{Delivery, Millis, ShareId, State, WorkLanes};

use super::name::QueueName;
use super::roster::{Entry, successor};

/// A queue is still in use for this long after its reader has left. The nodes pass it on in less time.
const HAND_OVER: Millis = 10_000;

/// The older queues with the name or the filter of a reader's own, which its node has not configured.
pub(super) struct FormerQueues {
    own: QueueName,
    all: Vec<Former>,
}

/// The former queues' messages in one state.
pub(super) struct Precedence<'a> {
    state: &'a State,
    own: ShareId,
    is_ordered: bool,
    formers: Vec<(ShareId, Relation, WorkLanes<'a>)>,
}

/// When a message may be sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    Now,
    /// A former queue has an older message in its lane.
    Later,
    /// A former queue has the same message, and passes it on.
    Never,
}

struct Former {
    id: ShareId,
    relation: Relation,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Relation {
    /// Its messages go to the same backend, and this queue's session takes those that are left.
    Inherited,
    /// This queue's session will take its messages. Until then they may go to another backend.
    Renamed,
    /// Nobody may ever take its messages, so it has precedence only while it is in use.
    Similar,
}

impl FormerQueues {
    /// No older queue can appear later, so one search is enough.
    pub(super) fn find(state: &State, own: QueueName, entries: &[Entry]) -> Self {
        let own_id = state.share(&own.group).unwrap_or_default();
        let describe = |name: QueueName| {
            let id = state.share(&name.group).filter(|id| *id < own_id)?;
            let has_name = name.group.share == own.group.share;
            let has_filter = name.kind() == own.kind() && name.group.filter == own.group.filter;
            let is_replaced = successor(state, entries, &name).is_some_and(|entry| entry.name == own);
            let relation = match is_replaced {
                true if has_name => Relation::Inherited,
                true => Relation::Renamed,
                false => Relation::Similar,
            };
            (has_name || has_filter).then_some(Former { id, relation })
        };
        let is_foreign = |name: &QueueName| entries.iter().all(|entry| entry.name != *name);
        let foreign: BTreeSet<_> = QueueName::all(state).filter(is_foreign).collect();
        let all = foreign.into_iter().filter_map(describe).collect();
        Self { own, all }
    }

    /// `None` if no former queue has a message that could go first.
    pub(super) fn precedence<'a>(&self, state: &'a State, now: Millis) -> Option<Precedence<'a>> {
        let subscriptions = self.own.session(state)?.subscriptions.iter();
        let others = subscriptions.filter(|subscription| subscription.key != self.own.group);
        let joined: Vec<_> = others.filter_map(|subscription| state.share(&subscription.key)).collect();
        let inherited = joined.iter().map(|id| (*id, Relation::Inherited));
        let unjoined = self.all.iter().filter(|former| !joined.contains(&former.id));

        let mut formers = Vec::new();
        for (id, relation) in inherited.chain(unjoined.map(|former| (former.id, former.relation))) {
            let Some(lanes) = state.work_lanes(id) else { continue };
            if relation != Relation::Similar || lanes.is_in_use_since(now - HAND_OVER) {
                formers.push((id, relation, lanes));
            }
        }
        if formers.is_empty() {
            return None;
        }
        let own = state.share(&self.own.group)?;
        let is_ordered = state.work_status(&self.own.group)?.settings.is_ordered;
        Some(Precedence { state, own, is_ordered, formers })
    }
}

impl Precedence<'_> {
    /// The turn of a message that the reader holds. After several edits, it may be from a former queue itself.
    pub(super) fn turn_of(&self, held: &Delivery) -> Turn {
        let source = self.state.source_of(held).map(|queue| queue.id);
        let Some((source, (lane, number))) = source.zip(held.work_lane().zip(held.work_place())) else {
            return Turn::Now;
        };
        // Only the younger of two queues gives up its copy, so one always stays.
        let mut inherited = self.formers.iter().filter(|(id, how, _)| *how == Relation::Inherited && *id < source);
        if inherited.any(|(.., lanes)| lanes.has_copy_of(held)) {
            Turn::Never
        } else if self.must_wait(source, lane, number) {
            Turn::Later
        } else {
            Turn::Now
        }
    }

    /// How many places the reader must free in its window, until a lane that need not wait gets one.
    pub(super) fn places_needed(&self) -> usize {
        let mut ready = self.state.ready_lanes(self.own);
        ready.position(|(lane, number)| !self.must_wait(self.own, lane, number)).map_or(0, |ahead| ahead + 1)
    }

    fn must_wait(&self, source: ShareId, lane: u64, number: u64) -> bool {
        let mut earlier = self.formers.iter().filter(|(id, ..)| source == self.own || *id < source);
        let has_older = |(_, relation, lanes): &(ShareId, Relation, WorkLanes<'_>)| {
            // A queue that keeps its own copies lacks only the messages from before its creation.
            let end = if *relation == Relation::Inherited { number } else { source.0 };
            lanes.oldest_in(lane).is_some_and(|oldest| oldest < end)
        };
        self.is_ordered && earlier.any(has_older)
    }
}
