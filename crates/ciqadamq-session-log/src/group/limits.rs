//! The limits that the leader writes into its entries.
//!
//! Every node holds the whole state. If the operator has not limited its memory, the leader therefore derives a last resort
//! from the smallest voter's memory. The default number of idempotency keys follows that limit.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_state::{Feature, KEY_MEMORY, Limits, MemoryLimit, State};
use futures::future::join_all;
use tokio::time::sleep;

use super::Group;
use crate::protocol::{MemberCall, Reply};

/// A node's memory changes only when it restarts, so the leader need not ask often.
const SURVEY_EVERY: Duration = Duration::from_secs(5);
const SURVEY_TIMEOUT: Duration = Duration::from_secs(2);
/// The state may take the node to this part of its memory, from where the node refuses clients.
const USABLE_PERCENT: u64 = 85;
/// The memory of a node without sessions.
const NODE_BYTES: u64 = 60 << 20;
/// The state's peak, with its reserve and during a backup, as a part of its limit.
const PEAK_PERCENT: u64 = 150;
/// The limit is at least the memory divided by this, also on a node that is too small for the formula.
const LIMIT_MIN_DIVISOR: u64 = 8;
/// The state cannot drop idempotency keys to make room, so by default they take only its limit divided by this.
const KEYS_DIVISOR: u64 = 8;
/// These last for half an hour at 1,000 keyed messages a second.
const KEYS_MAX: u64 = 2_000_000;

/// The last resort for the state's memory, on a node that has this much.
pub fn derived_memory_limit(memory_bytes: u64) -> u64 {
    let room = (memory_bytes / 100 * USABLE_PERCENT).saturating_sub(NODE_BYTES);
    (room / PEAK_PERCENT * 100).max(memory_bytes / LIMIT_MIN_DIVISOR)
}

/// The default number of idempotency keys under this limit of the state's memory.
pub fn derived_idempotency_keys(store_memory: u64) -> u32 {
    (store_memory / KEYS_DIVISOR / KEY_MEMORY).clamp(1, KEYS_MAX) as u32
}

impl Group {
    /// The limits for this node's next entry.
    pub(super) fn next_limits(&self, state: &State, version: u16) -> Limits {
        state.next_limits(&self.wanted_limits(state), version)
    }

    /// Whether the next entry would change the limits.
    pub(super) fn has_new_limits(&self) -> bool {
        let state = self.replica.state.read();
        state.limits().is_some_and(|limits| limits != self.next_limits(&state, state.version()))
    }

    /// Asks the voters for their memory while this node leads.
    pub(super) async fn survey_memory(self: Arc<Self>) {
        loop {
            let has_limit = Feature::MemoryLimit.is_in(self.replica.version());
            let smallest = if has_limit && self.leads() { self.smallest_memory().await } else { None };
            *self.smallest_memory.lock() = smallest;
            if let Some(bytes) = smallest {
                self.derive_idempotency_keys(bytes);
            }
            sleep(SURVEY_EVERY).await;
        }
    }

    /// Fits the idempotency keys to a node with this much memory, unless the operator has chosen their number.
    ///
    /// A node starts with its own memory. Its number is then at least that of the smallest voter, so a new leader
    /// forgets no key before it has asked the others.
    pub(super) fn derive_idempotency_keys(&self, memory_bytes: u64) {
        if !self.config.derives_idempotency_keys {
            return;
        }
        let store_memory = match self.config.limits.store_memory {
            MemoryLimit::Configured(bytes) => bytes,
            _ => derived_memory_limit(memory_bytes),
        };
        self.change_settings(|settings| settings.idempotency_keys = derived_idempotency_keys(store_memory));
    }

    fn wanted_limits(&self, state: &State) -> Limits {
        let limits = self.config.limits;
        if limits.store_memory != MemoryLimit::None || !self.config.derives_memory_limit {
            return limits;
        }
        let smallest =
            if self.config.is_clustered { *self.smallest_memory.lock() } else { Some(self.config.memory_bytes) };
        let store_memory = match smallest {
            Some(u64::MAX) => MemoryLimit::None,
            Some(bytes) => MemoryLimit::Derived(derived_memory_limit(bytes)),
            // The limit stays as it is until every voter has responded.
            None => state.limits().unwrap_or_default().store_memory,
        };
        Limits { store_memory, ..limits }
    }

    /// `None` if a voter does not respond.
    async fn smallest_memory(&self) -> Option<u64> {
        let members = self.members();
        let others = members.voter_ids().filter(|node| *node != self.config.node);
        let links = others.filter_map(|node| Some(self.link(node, members.get_node(&node)?.incarnation)));
        let replies =
            join_all(links.map(|link| async move { link.call(MemberCall::Memory, SURVEY_TIMEOUT).await })).await;
        replies.into_iter().try_fold(self.config.memory_bytes, |smallest, reply| match reply {
            Ok(Reply::Memory(bytes)) => Some(smallest.min(bytes)),
            _ => None,
        })
    }
}
