//! The phrases that several kinds of problem share.

use ciqadamq_core::excerpt;
use ciqadamq_session_state::{Feature, HolderKind, State, Usage};

use crate::base::limits::holder::Holder;
use crate::base::limits::{count_messages, size};

pub(super) const ADD_CONSUMERS: &str = "Start or add consumers.";
/// Purging would end the refusals too, but would delete the messages of all users.
pub(super) const CHECK_SENDER: &str = "A quota holds back only its own user, until the consumers have taken some of its \
                                       messages. If that goes on, check what the user sends, or add consumers.";
pub(super) const SERVE_LARGEST: &str =
    "Serve the largest queues. Purging one makes room too, but deletes its messages.";

/// How to keep a holder from losing messages while nobody reads it. `None` if that is done, or cannot be done yet.
pub(super) fn protection(state: &State, holder: &Holder) -> Option<&'static str> {
    if holder.is(HolderKind::Queue) {
        let is_rejecting = state.effective_declaration(state.queue_id(&holder.name)?)?.settings.rejects_publish;
        (!is_rejecting).then_some("To lose no messages, set its overflow to reject-publish, by argument or policy.")
    } else if !has_group_commands(state) {
        None
    } else if holder.is(HolderKind::Session) {
        Some("To lose no messages, subscribe through $share to a group that `ciqadamq groups declare` has declared.")
    } else if !holder.is(HolderKind::Group) || holder.is_durable_group(state) {
        None
    } else if holder.is_group_of_bridge() {
        Some("To lose no messages, set `durable = true` in the bridge's entry.")
    } else {
        // Declaring the group of somebody who has only watched a topic would fill the store.
        Some("If your backend reads this group, declare it with `ciqadamq groups declare` to lose no messages.")
    }
}

/// Whether the cluster version in force allows declaring and deleting groups.
pub(super) fn has_group_commands(state: &State) -> bool {
    Feature::DeclaredGroups.is_in(state.version())
}

pub(super) fn label(holder: &Holder) -> String {
    format!("{} {}", holder.kind, excerpt(&holder.name))
}

pub(super) fn place(queue: Option<&Holder>) -> String {
    queue.map(|queue| format!(" in the {}", label(queue))).unwrap_or_default()
}

pub(super) fn load(load: Usage) -> String {
    format!("{} ({})", count_messages(load.messages), size(load.bytes))
}

pub(super) fn times(count: u64) -> String {
    if count == 1 { "once".into() } else { format!("{count} times") }
}

pub(super) fn percent(ratio: f64) -> String {
    format!("{:.0} %", ratio * 100.0)
}

pub(super) fn duration(secs: u64) -> String {
    match secs {
        0..120 => format!("{secs} s"),
        120..7200 => format!("{} min", secs / 60),
        7200..172_800 => format!("{} h", secs / 3600),
        _ => format!("{} days", secs / 86_400),
    }
}
