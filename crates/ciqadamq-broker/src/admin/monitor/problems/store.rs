//! Finds the sessions that fill their part of the store, and the configured limits that are not in force.

use ciqadamq_session_state::{Feature, Limits, State, new_sessions_max};

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::{load, percent};
use crate::base::limits::holder::Holder;
use crate::base::limits::{MEMORY_KEY, NEAR_LIMIT, count_messages, size};

/// The cause that the warning shares with the refusals that follow it.
pub(super) const SESSIONS: &str = "sessions";
pub(super) const FIND_SESSIONS: &str = "If the site has grown, give the store more memory. Otherwise check in `ciqadamq sessions list` whether an \
     app takes a new client id at each start. It should reuse its client id, or use clean sessions. `ciqadamq sessions prune \
     --user NAME` deletes a login's offline sessions with their messages.";
const MAKE_ROOM: &str = "Raise the setting, or wait until the store is smaller. `ciqadamq store status` lists the largest queues, and \
     `ciqadamq sessions purge CLIENTID` or `ciqadamq queues purge NAME` deletes the messages of one. If the sessions take \
     most of the memory, `ciqadamq sessions prune --user NAME` deletes a login's offline ones.";
const WAITS: &str = "A lower limit waits until the store is below three quarters of it, and until the sessions leave \
     room for new subscriptions. Until then, the store can grow to the limits in force, and they do not rise while the limit of memory waits.";
const FINISH_UPGRADE: &str = "Upgrade all nodes. Remove cluster.version_max when you no longer need a rollback.";

pub(super) fn many_sessions(facts: &Facts<'_>) -> Vec<Finding> {
    // A limit that is not in force yet counts too, so that the operator can raise it before an upgrade is final.
    let keys = [facts.limits, facts.configured_limits].map(|limits| limits.of_store().memory);
    let Some(limit) = keys.into_iter().find(|limit| *limit > 0) else { return Vec::new() };
    let (used, max) = (facts.state.memory_use().sessions, new_sessions_max(limit));
    let ratio = used as f64 / max as f64;
    if ratio < NEAR_LIMIT {
        return Vec::new();
    }
    let fact = format!(
        "The {} sessions have used {} of the {} of memory at which a new one ends an old one, or is refused.",
        facts.state.session_count(),
        percent(ratio),
        size(max),
    );
    vec![
        Finding::new(Kind::ManySessions, &Holder::store(), fact, FIND_SESSIONS)
            .with_own_cause(SESSIONS)
            .raised_by(Some(MEMORY_KEY)),
    ]
}

pub(super) fn waiting_limits(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, wanted) = (facts.state, facts.configured_limits);
    let next = state.next_limits(wanted, state.version());
    let (cause, step) = match Feature::MemoryLimit.is_in(state.version()) {
        true => (format!("{WAITS} {}", describe_use(state)), MAKE_ROOM),
        false => ("The store's limits do not change below cluster version 10.".into(), FINISH_UPGRADE),
    };
    let differences = describe_differences(wanted, &next);
    if differences.is_empty() {
        return Vec::new();
    }
    let fact = format!("The setting {} {cause}", differences.join(" The setting "));
    vec![Finding::new(Kind::LimitWaits, &Holder::store(), fact, step).with_own_cause("limits")]
}

fn describe_differences(wanted: &Limits, next: &Limits) -> Vec<String> {
    let difference = |key: &str, wanted: u64, in_force: u64, unit: fn(u64) -> String| {
        let show = |limit: u64| if limit == 0 { "no limit".into() } else { unit(limit) };
        (wanted != in_force).then(|| format!("{key} is {}, but {} is in force.", show(wanted), show(in_force)))
    };
    let messages = difference("mqtt.msg_max_msgs", wanted.store_messages, next.store_messages, count_messages);
    let bytes = difference("mqtt.msg_max_bytes", wanted.store_bytes, next.store_bytes, size);
    // A derived limit is what a site without the key wants.
    let memory = difference(MEMORY_KEY, wanted.store_memory.bytes(), next.store_memory.bytes(), size)
        .filter(|_| wanted.of_store().memory != next.of_store().memory);
    [messages, bytes, memory].into_iter().flatten().collect()
}

fn describe_use(state: &State) -> String {
    let (charged, memory) = (state.charged(), state.memory_use());
    format!(
        "The store has {} in {} of memory, of which its {} sessions take {}.",
        load(charged),
        size(memory.total()),
        state.session_count(),
        size(memory.sessions),
    )
}
