//! Tells what has raised the memory alarm. The list of problems chooses its remedy by these texts.

use ciqadamq_os::resources::Usage;

/// Other processes count as the cause if they take more than the limit divided by this.
const OTHERS_DIVISOR: u64 = 4;
/// They stay the cause down to the limit divided by this, so that the remedy does not change back and forth.
const OTHERS_END_DIVISOR: u64 = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Node,
    /// The node itself, with a store that has no files.
    MemoryStore,
    /// Other processes or a tmpfs in the node's cgroup.
    Others,
}

impl Cause {
    /// `own_bytes` is the node's part of the used memory.
    pub(super) fn of(usage: Usage, own_bytes: u64, has_memory_store: bool, before: Option<Self>) -> Self {
        let divisor = if before == Some(Self::Others) { OTHERS_END_DIVISOR } else { OTHERS_DIVISOR };
        if usage.memory_bytes.saturating_sub(own_bytes) > usage.memory_bytes_max / divisor {
            Self::Others
        } else if has_memory_store {
            Self::MemoryStore
        } else {
            Self::Node
        }
    }

    pub(super) fn describe(self, limit_bytes: u64) -> String {
        let detail = match self {
            Self::Node => "",
            Self::MemoryStore => ", with all messages in memory",
            Self::Others => ", much of which other processes or a tmpfs in its cgroup take",
        };
        format!("near the limit of {} MB{detail}; publishers are paused", limit_bytes >> 20)
    }
}
