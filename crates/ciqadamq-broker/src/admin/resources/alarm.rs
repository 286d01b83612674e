//! Tells what has raised the memory alarm. The list of problems chooses its remedy by these texts.

use ciqadamq_os::resources::Usage;

/// Other processes, or messages in transit, count as the cause if they take more than the limit divided by this.
const OTHERS_DIVISOR: u64 = 4;
/// They stay the cause down to the limit divided by this, so that the remedy does not change back and forth.
const OTHERS_END_DIVISOR: u64 = 5;

/// What the node says about its alarm.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    cause: Cause,
    pub(super) pauses_messages: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    Node,
    /// The node itself, with a store that has no files.
    MemoryStore,
    /// Messages on their way in or out.
    Transit,
    /// Other processes or a tmpfs in the node's cgroup, or on its machine.
    Others,
}

impl Report {
    /// `own_bytes` is the node's part of the used memory, and `transit_bytes` that of its uploads and its output.
    pub(super) fn of(
        usage: Usage,
        own_bytes: u64,
        transit_bytes: u64,
        pauses_messages: bool,
        has_memory_store: bool,
        before: Option<Self>,
    ) -> Self {
        let were_others = before.is_some_and(|before| before.cause == Cause::Others);
        let divisor = if were_others { OTHERS_END_DIVISOR } else { OTHERS_DIVISOR };
        let cause = if usage.memory_bytes.saturating_sub(own_bytes) > usage.memory_bytes_max / divisor {
            Cause::Others
        } else if transit_bytes > usage.memory_bytes_max / OTHERS_DIVISOR {
            Cause::Transit
        } else if has_memory_store {
            Cause::MemoryStore
        } else {
            Cause::Node
        };
        Self { cause, pauses_messages }
    }

    pub(super) fn describe(self, limit_bytes: u64) -> String {
        let detail = match self.cause {
            Cause::Node => "",
            Cause::MemoryStore => ", with all messages in memory",
            Cause::Transit => ", much of which uploads and slow receivers take",
            Cause::Others => ", much of which other processes or a tmpfs take",
        };
        let effect = if self.pauses_messages { "publishers are paused" } else { "large messages wait" };
        format!("near the limit of {} MB{detail}; {effect}", limit_bytes >> 20)
    }
}
