//! Finds the backends that are not trusted, such as an imported user over MQTT. No rule protects their messages.

use ciqadamq_core::excerpt;
use ciqadamq_session_state::{QueueHolder, Session};

use super::Facts;
use super::findings::{Finding, Kind};
use super::words::label;
use crate::base::limits::holder::Holder;

/// The most readers that are listed for one topic.
const READERS_MAX: usize = 5;

/// Lists the persistent sessions and the groups that read a whole topic of `acl.publish_topics`.
///
/// They are the backend only if no trusted login reads that topic. Otherwise they may be a moderator's.
pub(super) fn untrusted(facts: &Facts<'_>) -> Vec<Finding> {
    let unprotected = facts.inputs.iter().filter(|input| !facts.state.reaches_backend(input, ""));
    unprotected.flat_map(|input| readers_of(facts, input)).collect()
}

fn readers_of(facts: &Facts<'_>, input: &str) -> Vec<Finding> {
    let state = facts.state;
    // As a topic, the `+` of an input filter is matched only by a wildcard.
    let route = state.matches(input, "").route;
    let sessions = route.recipients.iter().filter_map(|to| state.session_by_id(to.session));
    let sessions = sessions.map(|session| (QueueHolder::Session(session), session));
    let groups =
        route.shares.iter().filter_map(|id| Some((state.shared_queue(*id)?.holder, state.group(*id)?.1.next()?)));
    let describe = |(holder, session): (QueueHolder<'_>, &Session)| {
        let (holder, user) = (Holder::of(holder), excerpt(&session.owner.username));
        let fact = format!(
            "The {} reads {input}, but its user {user} is not trusted. It therefore drops messages as a device's queue does.",
            label(&holder)
        );
        let step =
            format!("If that is your backend, add {user:?} to limits.trusted_users, reload, and let it connect again.");
        Finding::new(Kind::UntrustedReader, &holder, fact, &step).with_own_step()
    };
    sessions.chain(groups).take(READERS_MAX).map(describe).collect()
}
