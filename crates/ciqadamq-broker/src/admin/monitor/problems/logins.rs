//! Finds the logins that cannot start a session, because they have as many as `limits.sessions_per_user` allows.

use std::collections::BTreeMap;

use ciqadamq_core::{excerpt, shell_word};
use ciqadamq_session_state::{NodeId, State};

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::{duration, times};
use crate::base::limits::incidents::{Incident, KEPT_FOR};
use crate::base::limits::suspects::TOO_MANY_SESSIONS;

const RAISE_LIMIT: &str = "To allow more, change limits.sessions_per_user and restart the nodes.";

/// A login's sessions on one node that a new client cannot evict.
#[derive(Default, Clone, Copy)]
struct Occupied {
    online: usize,
    /// The offline sessions that hold messages.
    offline: usize,
}

impl Occupied {
    fn total(self) -> usize {
        self.online + self.offline
    }
}

pub(super) fn locked_out(facts: &Facts<'_>) -> Vec<Finding> {
    let refused = facts.suspects.iter().filter(|suspect| suspect.reason.starts_with(TOO_MANY_SESSIONS));
    refused.filter_map(|refusal| describe(facts, refusal)).collect()
}

/// `None` once the login has room again.
fn describe(facts: &Facts<'_>, Incident { holder, reason, limit, count, age_secs, .. }: &Incident) -> Option<Finding> {
    let username = &limit.known_name;
    let occupied = fullest_node(facts.state, username);
    let is_full = facts.sessions_max > 0 && occupied.total() >= facts.sessions_max;
    let is_mostly_offline = occupied.offline > occupied.online;
    // A login whose clients are connected is in use, and matters only while further clients keep trying.
    let matters = is_mostly_offline || *age_secs < KEPT_FOR.as_secs();
    if !is_full || !matters {
        return None;
    }
    let fact = format!(
        "The login {} cannot start another session, and was refused {}, last {} ago. It has {} online and {} offline with \
         messages, and limits.sessions_per_user is {}.",
        excerpt(username),
        times(*count),
        duration(*age_secs),
        occupied.online,
        occupied.offline,
        facts.sessions_max,
    );
    let step = if is_mostly_offline {
        format!(
            "If the offline sessions are abandoned, like those of closed browser tabs, run `ciqadamq sessions prune \
             --user={}`, which deletes them all with their messages. The app should reuse its client id, or use clean \
             sessions.",
            shell_word(username)
        )
    } else {
        "Check whether its clients leak connections, or give each device a login of its own.".into()
    };
    Some(Finding::new(Kind::TooManySessions, holder, fact, &step).with_own_cause(reason).advising(Some(RAISE_LIMIT)))
}

/// The limit applies on each node.
fn fullest_node(state: &State, username: &str) -> Occupied {
    let mut by_node = BTreeMap::<NodeId, Occupied>::new();
    for session in state.sessions_of(username) {
        let occupied = by_node.entry(session.node).or_default();
        if session.connection().is_some() {
            occupied.online += 1;
        } else if state.queued(session) + session.in_flight().len() > 0 {
            occupied.offline += 1;
        }
    }
    by_node.into_values().max_by_key(|occupied| occupied.total()).unwrap_or_default()
}
