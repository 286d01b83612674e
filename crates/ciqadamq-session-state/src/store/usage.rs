//! An amount of the store, in the three units that its limits have.

use std::ops::{Add, AddAssign, Sub, SubAssign};

use serde::{Deserialize, Serialize};

use super::memory::{COPY_MEMORY, MESSAGE_MEMORY, WORK_ENTRY_MEMORY};
use crate::Limits;
use crate::queue::MESSAGE_OVERHEAD;

/// The bytes that each further queue adds to a message.
pub const COPY_BYTES: u64 = 48;

/// The whole store, in the unit of [`Usage::share`].
pub(crate) const WHOLE: u64 = 1 << 24;

/// The use of the store. A message counts once, however many queues hold it.
///
/// The encoding has only the messages and their bytes, so store only an amount that [`Self::new`] can make.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64)", into = "(u64, u64)")]
pub struct Usage {
    /// Queued and Retained Messages.
    pub messages: u64,
    /// The bytes of those messages.
    pub bytes: u64,
    /// The bytes of memory that they are charged.
    pub memory: u64,
}

impl Usage {
    /// Messages of which each waits in one queue.
    pub const fn new(messages: u64, bytes: u64) -> Self {
        Self { messages, bytes, memory: messages.saturating_mul(MESSAGE_MEMORY) }
    }

    /// The part of the store that this is, from 0 to 1, by the limit that it comes closest to. A reserve takes it above 1.
    pub fn ratio(self, limits: &Limits) -> f64 {
        let of_memory = part(self.memory, limits.store_memory.bytes());
        self.share(limits).max(of_memory) as f64 / WHOLE as f64
    }

    /// One message.
    pub(crate) fn of(size: u32) -> Self {
        Self::new(1, size.into())
    }

    /// This many further queue entries for stored messages.
    pub(crate) fn of_copies(copies: u64) -> Self {
        Self { messages: 0, bytes: copies * COPY_BYTES, memory: copies * COPY_MEMORY }
    }

    /// The same messages, if they wait in a work queue.
    pub(crate) fn in_work_queue(self) -> Self {
        Self { memory: self.memory + self.messages * WORK_ENTRY_MEMORY, ..self }
    }

    /// The size of a queue, as its byte limit counts it.
    pub(crate) fn weight(self) -> u64 {
        self.bytes + self.messages * MESSAGE_OVERHEAD
    }

    /// The part of the store that this is, in units of which the store has [`WHOLE`]. The largest of the three parts counts.
    /// 0 for a store without limits. A derived limit of memory does not count, because nothing is dropped for it.
    pub(crate) fn share(self, limits: &Limits) -> u64 {
        let of_memory = part(self.memory, limits.store_memory.configured_bytes());
        part(self.messages, limits.store_messages).max(part(self.bytes, limits.store_bytes)).max(of_memory)
    }

    /// Applies a function to each of the three numbers.
    pub(crate) fn map(self, function: impl Fn(u64) -> u64) -> Self {
        Self { messages: function(self.messages), bytes: function(self.bytes), memory: function(self.memory) }
    }

    /// Combines each of the three numbers with its counterpart.
    pub(crate) fn zip(self, other: Self, function: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            messages: function(self.messages, other.messages),
            bytes: function(self.bytes, other.bytes),
            memory: function(self.memory, other.memory),
        }
    }
}

fn part(used: u64, limit: u64) -> u64 {
    match used.checked_mul(WHOLE) {
        _ if limit == 0 => 0,
        Some(scaled) => scaled / limit,
        None => u64::try_from(u128::from(used) * u128::from(WHOLE) / u128::from(limit)).unwrap_or(u64::MAX),
    }
}

impl From<(u64, u64)> for Usage {
    fn from((messages, bytes): (u64, u64)) -> Self {
        Self::new(messages, bytes)
    }
}

impl From<Usage> for (u64, u64) {
    fn from(usage: Usage) -> Self {
        (usage.messages, usage.bytes)
    }
}

impl Add for Usage {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        self.zip(other, u64::add)
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl Sub for Usage {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        self.zip(other, u64::sub)
    }
}

impl SubAssign for Usage {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}
