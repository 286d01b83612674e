//! Finds the sessions that fill their part of the store, and the configured limits that are not in force.

use ciqadamq_session_state::{Feature, Limits, MemoryLimit, new_sessions_max};

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::percent;
use crate::base::limits::holder::Holder;
use crate::base::limits::{MEMORY_KEY, NEAR_LIMIT, count_messages, size};

const FIND_SESSIONS: &str = "Check in `ciqadamq sessions list` whether an app takes a new client id at each start. It should reuse \
     its client id, or use clean sessions. `ciqadamq sessions prune --user NAME` deletes a login's offline sessions with \
     their messages.";
const MAKE_ROOM: &str = "Wait until the queues are shorter, or restore the earlier setting. `ciqadamq store status` lists the largest \
     queues, and `ciqadamq sessions purge CLIENTID` or `ciqadamq queues purge NAME` deletes the messages of one.";
const FINISH_UPGRADE: &str = "Upgrade all nodes, and remove cluster.version_max.";

pub(super) fn many_sessions(facts: &Facts<'_>) -> Vec<Finding> {
    let MemoryLimit::Configured(limit) = facts.limits.store_memory else { return Vec::new() };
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
            .with_own_cause("sessions")
            .raised_by(Some(MEMORY_KEY)),
    ]
}

pub(super) fn waiting_limits(facts: &Facts<'_>) -> Vec<Finding> {
    let (state, wanted) = (facts.state, facts.configured_limits);
    let next = state.next_limits(wanted, state.version());
    let (cause, step) = match Feature::MemoryLimit.is_in(state.version()) {
        true => ("A lower limit waits until the store is below three quarters of it.", MAKE_ROOM),
        false => ("The store's limits do not change below cluster version 10.", FINISH_UPGRADE),
    };
    let waiting = describe(wanted).into_iter().zip(describe(&next)).filter(|(wanted, next)| wanted != next);
    let differences: Vec<_> =
        waiting.map(|((key, wanted), (_, next))| format!("{key} is {wanted}, but {next} is in force.")).collect();
    if differences.is_empty() {
        return Vec::new();
    }
    let fact = format!("The setting {} {cause}", differences.join(" The setting "));
    vec![Finding::new(Kind::LimitWaits, &Holder::store(), fact, step).with_own_cause("limits")]
}

fn describe(limits: &Limits) -> [(&'static str, String); 3] {
    let show = |limit: u64, unit: fn(u64) -> String| if limit == 0 { "no limit".into() } else { unit(limit) };
    let of_store = limits.of_store();
    [
        ("mqtt.msg_max_msgs", show(of_store.messages, count_messages)),
        ("mqtt.msg_max_bytes", show(of_store.bytes, size)),
        (MEMORY_KEY, show(of_store.memory, size)),
    ]
}
