//! Decides which limits the leader writes into its next entry.
//!
//! A store that is over a new limit would drop the excess at once. For example, an operator lowers `preset.memory` by mistake,
//! and a third of the waiting messages are gone. A lower limit therefore waits until the store is below three quarters of it.

use super::memory::{MESSAGE_MEMORY, MemoryLimit};
use crate::rules::Rules;
use crate::{Limits, State, Usage};

impl Limits {
    /// The store's three limits, without a derived one. 0 means none.
    pub fn of_store(&self) -> Usage {
        Usage { messages: self.store_messages, bytes: self.store_bytes, memory: self.store_memory.configured_bytes() }
    }

    /// The most messages that the store holds by their number and by their memory. 0 means no limit.
    pub fn messages_max(&self) -> u64 {
        let by_memory = self.store_memory.configured_bytes().div_ceil(MESSAGE_MEMORY);
        lower(self.store_messages, by_memory)
    }
}

impl State {
    /// The limits of the last entry. `None` before cluster version 4.
    pub fn limits(&self) -> Option<Limits> {
        self.data.limits
    }

    /// The limits for an entry of this version, if the leader's configuration has the `wanted` ones.
    pub fn next_limits(&self, wanted: &Limits, version: u16) -> Limits {
        let has_memory_limit = Rules::of(version).has_memory_limit;
        let wanted =
            Limits { store_memory: if has_memory_limit { wanted.store_memory } else { MemoryLimit::None }, ..*wanted };
        let Some(old) = self.data.limits.filter(|old| *old != wanted) else { return wanted };
        // A restore that does not fit goes on only with higher limits.
        if !has_memory_limit && !self.is_restoring() {
            // A node of the previous release may lead next, and would lower a raised limit at once.
            return Limits { store_messages: old.store_messages, store_bytes: old.store_bytes, ..wanted };
        }
        let used = self.charged();
        let next = |old: u64, new: u64, used: u64| if must_wait(old, new, used) { old } else { new };
        let store_messages = next(old.store_messages, wanted.store_messages, used.messages);
        let store_bytes = next(old.store_bytes, wanted.store_bytes, used.bytes);
        if !self.must_wait_for_memory(old.store_memory, wanted.store_memory) {
            return Limits { store_messages, store_bytes, ..wanted };
        }
        if wanted.store_memory.configured_bytes() == 0 {
            return Limits { store_messages, store_bytes, store_memory: old.store_memory, ..wanted };
        }
        // Until the operator's new limit protects the memory, the other two must go on doing that.
        Limits {
            store_messages: lower(store_messages, old.store_messages),
            store_bytes: lower(store_bytes, old.store_bytes),
            store_memory: old.store_memory,
            ..wanted
        }
    }

    fn must_wait_for_memory(&self, old: MemoryLimit, new: MemoryLimit) -> bool {
        let used = self.memory_use().against(new);
        // A derived limit drops no message and refuses no subscription, so any key is stricter, even a higher one.
        let key = new.configured_bytes();
        let is_stricter = lower(old.configured_bytes(), key) != old.configured_bytes();
        let would_harm = used > key || self.would_crowd_sessions(key);
        is_stricter && would_harm || must_wait(old.bytes(), new.bytes(), used)
    }
}

fn must_wait(old: u64, new: u64, used: u64) -> bool {
    let is_lowered = lower(old, new) != old;
    is_lowered && used >= new - new / 4
}

/// The lower of two limits, where 0 means none.
fn lower(one: u64, other: u64) -> u64 {
    if one == 0 || other == 0 { one.max(other) } else { one.min(other) }
}
