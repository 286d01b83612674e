//! The code that only the entries of earlier cluster versions run. Its results must not change.
//!
//! Each function names the rule that replaces it. See [`crate::rules`].

mod admission;
mod dead_letters;
mod offline_events;
mod room;
mod upgrade;

pub(super) use self::dead_letters::LegacyDeadLetters;
pub(crate) use self::room::LegacyRoom;
use super::admission::Demand;
use super::{Apply, Quota};
use crate::{Matches, Millis, Process, QoS, SessionId, ShareId};

impl Apply<'_> {
    /// Without `Rules::budgets_node_loss`.
    pub(super) fn lose_all_at_once(&mut self, process: Process, since: Millis) {
        let mut ids: Vec<SessionId> = self.index.connections_of(process).map(|(_, id)| id).collect();
        ids.sort_unstable();
        ids.into_iter().for_each(|id| self.lose(id, since));
    }

    /// Without `Rules::admits_events_with_messages`.
    pub(super) fn admit_event_by_itself(&mut self, matches: &Matches) -> bool {
        let copies = matches.route.recipients.len() + matches.route.shares.len() + matches.queues.len();
        // The reference that the pending event holds is one of the copies.
        let mut demand = Demand::of_copies(copies.saturating_sub(1), Quota::Event);
        demand.is_for_online = self.are_all_online(matches, QoS::AtLeastOnce);
        // An event can keep a payload for a long time, so it needs room even if it adds nothing.
        demand.usage.bytes += u64::from(copies > 0);
        self.admit(&demand).is_ok()
    }

    /// Without `Rules::routes_through_exchanges`.
    pub(super) fn queues_without_exchanges(&self, key: &str, is_direct: bool) -> Vec<ShareId> {
        match is_direct {
            true => self.index.queues.get(key).copied().into_iter().collect(),
            false => self.index.bindings.matching(key.split('.')),
        }
    }
}
