//! The group's openraft types and identifiers.

use std::io::Cursor;
use std::time::Duration;

use ciqadamq_consensus::Member;
pub(crate) use ciqadamq_consensus::leadership::{Lineage, Vote};
use ciqadamq_consensus::runtime::RaftRuntime;
use ciqadamq_core::NodeId;
use ciqadamq_session_state::{Blob, RaftGroupId};
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

/// All sessions are in one group.
pub(crate) const GROUP: RaftGroupId = RaftGroupId(1);
/// Work on more bytes than this runs on a blocking thread.
pub(crate) const INLINE_BYTES_MAX: usize = 32 << 10;
/// The entries of one call to a follower, unless a single one is larger.
pub(crate) const APPEND_BYTES_MAX: usize = 1 << 20;
/// The slowest rate of a disk or a link that time limits allow for.
const BYTES_PER_MILLI_MIN: usize = 2 << 10;
/// The approximate cost of an entry's frame, index slot and cache slot.
const ENTRY_OVERHEAD_BYTES: usize = 192;

openraft::declare_raft_types!(pub(crate) Types: D = Data, R = (), NodeId = NodeId, Node = Member, AsyncRuntime = RaftRuntime);

pub(crate) type Raft = openraft::Raft<Types>;
pub(crate) type Entry = openraft::Entry<Types>;
pub(crate) type LogId = openraft::LogId<NodeId>;
pub(crate) type Applied = openraft::SnapshotMeta<NodeId, Member>;

/// An encoded entry of the state machine.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Data {
    pub(crate) bytes: Blob,
    /// Only a single node reads this.
    #[serde(skip)]
    pub(crate) needs_sync: bool,
}

/// The bytes that an entry counts against limits.
pub(crate) fn weight(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Normal(data) => ENTRY_OVERHEAD_BYTES + data.bytes.0.len(),
        _ => ENTRY_OVERHEAD_BYTES,
    }
}

/// The size of a call or a frame in postcard.
pub(crate) fn encoded_size(value: &impl Serialize) -> usize {
    // Counting fails only for a sequence of unknown length, and neither has one.
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).unwrap_or(0)
}

/// The time that is allowed for writing or sending this many bytes.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / BYTES_PER_MILLI_MIN) as u64)
}

/// Stands for an entry that has not been read from the disk. No real entry has empty data.
pub(crate) fn placeholder(log_id: LogId) -> Entry {
    Entry { log_id, payload: EntryPayload::Normal(Data { bytes: Blob::default(), needs_sync: false }) }
}

pub(crate) fn is_placeholder(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(data) if data.bytes.0.is_empty())
}
