//! The code that only the entries of earlier cluster versions run. Its results must not change.
//!
//! Each function names the rule that replaces it. See [`crate::rules`].

mod admission;
mod offline_events;
mod room;
mod upgrade;

pub(crate) use self::room::LegacyRoom;
use super::Apply;
use crate::{Millis, Process, SessionId, ShareId};

impl Apply<'_> {
    /// Without `Rules::budgets_node_loss`.
    pub(super) fn lose_all_at_once(&mut self, process: Process, since: Millis) {
        let mut ids: Vec<SessionId> = self.index.connections_of(process).map(|(_, id)| id).collect();
        ids.sort_unstable();
        ids.into_iter().for_each(|id| self.lose(id, since));
    }

    /// Without `Rules::routes_through_exchanges`.
    pub(super) fn queues_without_exchanges(&self, key: &str, is_direct: bool) -> Vec<ShareId> {
        match is_direct {
            true => self.index.queues.get(key).copied().into_iter().collect(),
            false => self.index.bindings.matching(key.split('.')),
        }
    }
}
