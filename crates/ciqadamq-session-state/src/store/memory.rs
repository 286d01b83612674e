//! Counts the memory of the state.
//!
//! The store cannot ask the allocator, because every replica must refuse and drop the same messages. Each item therefore
//! has a fixed *charge*, which is part of the format. A charge is an upper limit of the item's memory at rest, in the state,
//! in its indexes and in the log's index of payloads. `tests/state/store/charges.rs` compares them with the allocator.

use serde::{Deserialize, Serialize};

use crate::state::{Data, Index};
use crate::{Owner, Session, State, Usage};

/// A stored message with its first queue entry.
pub const MESSAGE_MEMORY: u64 = 50;
/// Each further queue entry of a message, which is a copy or an event.
pub(crate) const COPY_MEMORY: u64 = 16;
/// What an entry takes in addition while it is in a session's window, where it is not packed.
pub(crate) const SLOT_MEMORY: u64 = 150;
/// The same in a work queue.
pub(crate) const WORK_ENTRY_MEMORY: u64 = 50;
/// The same in a stream, with an ordinary topic.
pub(crate) const BROADCAST_MEMORY: u64 = 250;
pub(crate) const LANE_MEMORY: u64 = 200;
/// An idempotency key.
pub const KEY_MEMORY: u64 = 48;

/// A session whose queue holds messages, without its texts and subscriptions.
const SESSION_MEMORY: u64 = 1200;
/// A Retained Message or a delayed message, without its texts.
const KEPT_MESSAGE_MEMORY: u64 = 400;
/// The owner of such a message. The charge allows for a user who has no other.
const OWNER_MEMORY: usize = 450;
/// The pending receipts of a message take one block, and each user takes a key in it.
const RECEIPT_BLOCK_MEMORY: u64 = 40;
const RECEIPT_MEMORY: u64 = 9;
const WATCH_MEMORY: u64 = 200;
const STUB_MEMORY: u64 = 80;
/// A user's message in one of the backend's queues, which counts against the user's quota.
const INPUT_MEMORY: u64 = 50;
/// A user who has such messages.
const SENDER_MEMORY: u64 = 200;
const ROUTING_HEADERS_MEMORY: u64 = 1000;
/// A group, a named queue, an exchange or a binding.
const OBJECT_MEMORY: u64 = 2000;

/// The limit of the state's memory, in bytes. The order of the variants is part of the format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemoryLimit {
    /// The memory has no limit.
    #[default]
    None,
    /// The operator's limit, which acts as those of the messages and the bytes do.
    Configured(u64),
    /// The leader's last resort. A store that has reached it refuses messages, and drops none for it.
    Derived(u64),
}

/// The parts of the state's memory, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryUse {
    /// The messages, and all that ends with them.
    pub messages: u64,
    /// The sessions with their subscriptions, the groups, and AMQP's queues, exchanges and bindings.
    pub sessions: u64,
    /// The idempotency keys.
    pub keys: u64,
}

/// The memory that no queue's load contains. The parts of the store that queues may have together must allow for it.
///
/// With sessions and keys at half of the limit, the backend's queues could otherwise take all the rest, and never reach
/// half of the store.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Unqueued {
    /// The sessions and the keys, which no message can displace.
    fixed: u64,
    /// What the senders' quotas add to the messages in the backend's queues.
    input: u64,
}

/// The charges that depend on the length of texts. They follow each change of their items.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Charges {
    sessions: u64,
    kept_messages: u64,
}

impl MemoryLimit {
    /// The limit of either kind. 0 means none.
    pub fn bytes(self) -> u64 {
        match self {
            Self::None => 0,
            Self::Configured(bytes) | Self::Derived(bytes) => bytes,
        }
    }

    /// The limit that queues share, and for which a store may drop messages. 0 means none.
    pub(crate) fn configured_bytes(self) -> u64 {
        if let Self::Configured(bytes) = self { bytes } else { 0 }
    }
}

impl MemoryUse {
    /// The sum of the parts.
    pub fn total(self) -> u64 {
        self.messages + self.sessions + self.keys
    }

    /// The amount that counts against a limit. Nothing stops the sessions under a derived one, so they count only up to half
    /// of it. Many sessions would otherwise get every message refused.
    pub(crate) fn against(self, limit: MemoryLimit) -> u64 {
        match limit {
            MemoryLimit::Derived(bytes) => self.messages + (self.sessions + self.keys).min(bytes / 2),
            MemoryLimit::None | MemoryLimit::Configured(_) => self.total(),
        }
    }
}

impl Unqueued {
    /// The devices' queues have this many eighths of the room for messages if their load plus this has that part of the limit.
    pub(super) fn of_devices(self, eighths: u64) -> Usage {
        Usage { memory: self.fixed / 8 * eighths, ..Usage::default() }
    }

    /// The same for the backend's queues.
    pub(super) fn of_backend(self, eighths: u64) -> Usage {
        self.of_devices(eighths) + Usage { memory: self.input, ..Usage::default() }
    }
}

impl State {
    /// The memory that the state is charged for.
    pub fn memory_use(&self) -> MemoryUse {
        self.index.memory_use(&self.data)
    }
}

impl Index {
    pub(crate) fn memory_use(&self, data: &Data) -> MemoryUse {
        MemoryUse {
            messages: self.message_memory(data),
            sessions: self.session_memory(data),
            keys: data.keys.len() as u64 * KEY_MEMORY,
        }
    }

    pub(super) fn unqueued(&self, data: &Data) -> Unqueued {
        Unqueued { fixed: self.session_memory(data) + data.keys.len() as u64 * KEY_MEMORY, input: input_memory(data) }
    }

    pub(crate) fn session_memory(&self, data: &Data) -> u64 {
        let objects = data.shares.len() + data.exchanges.declared.len() + self.exchanges.bindings + self.bindings.len();
        self.charges.sessions + self.accounts.all_subscription_bytes() + objects as u64 * OBJECT_MEMORY
    }

    fn message_memory(&self, data: &Data) -> u64 {
        let receipts = &data.reports.receipts;
        let counted = [
            (self.payloads.copies() + data.replays.reserved(), COPY_MEMORY),
            (receipts.block_count() as u64, RECEIPT_BLOCK_MEMORY),
            (receipts.len() as u64, RECEIPT_MEMORY),
            (data.reports.watches.len() as u64, WATCH_MEMORY),
            (data.stubs.len() as u64, STUB_MEMORY),
            (data.routing_headers.len() as u64, ROUTING_HEADERS_MEMORY),
        ];
        let of_counted: u64 = counted.into_iter().map(|(count, charge)| count * charge).sum();
        let of_queues = self.counts.queue_overhead() + input_memory(data);
        self.payloads.usage().memory + of_counted + of_queues + self.charges.kept_messages
    }
}

impl Charges {
    pub(crate) fn add_session(&mut self, session: &Session) {
        self.sessions += charge_of(session);
    }

    pub(crate) fn remove_session(&mut self, session: &Session) {
        self.sessions -= charge_of(session);
    }

    /// Counts a Retained Message or a delayed message.
    pub(crate) fn add_kept_message(&mut self, topic: &str, owner: Option<&Owner>) {
        self.kept_messages += kept_message_memory(topic, owner);
    }

    pub(crate) fn remove_kept_message(&mut self, topic: &str, owner: Option<&Owner>) {
        self.kept_messages -= kept_message_memory(topic, owner);
    }
}

fn input_memory(data: &Data) -> u64 {
    data.input.len() as u64 * INPUT_MEMORY + data.input.sender_count() as u64 * SENDER_MEMORY
}

/// The charge of a session without its subscriptions. An index holds a second copy of the Client Identifier.
pub(crate) fn session_charge(client_id: &str, owner: &Owner, details: &[u8]) -> u64 {
    SESSION_MEMORY + (2 * client_id.len() + text_len(owner) + details.len()) as u64
}

fn charge_of(session: &Session) -> u64 {
    session_charge(&session.client_id, &session.owner, &session.details.0)
}

/// The table and the timers hold the topic of a Retained Message. The indexes of its owner hold it twice more.
fn kept_message_memory(topic: &str, owner: Option<&Owner>) -> u64 {
    let of_owner = owner.map_or(0, |owner| OWNER_MEMORY + 2 * topic.len() + text_len(owner));
    KEPT_MESSAGE_MEMORY + (2 * topic.len() + of_owner) as u64
}

fn text_len(owner: &Owner) -> usize {
    owner.username.len() + owner.userid.as_deref().map_or(0, str::len)
}
