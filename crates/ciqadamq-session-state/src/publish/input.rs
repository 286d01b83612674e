//! Decides which messages make input queues, and when such a queue misses a message so that it stops nobody.

use super::obstacles::{Missed, queues_of};
use crate::amqp::Entering;
use crate::apply::Apply;
use crate::sessions::{QueueRef, Role};
use crate::store::{QueueKind, Quota, Room};
use crate::{Matches, Message, QoS, Service, sessions, store};

/// Whether a login that is not trusted has sent the message. It is `false` before version 10, which has no use for that.
pub(super) fn is_from_user(cx: &Apply<'_>, message: &Message, quota: Quota) -> bool {
    if !cx.data.rules.has_input_queues {
        return false;
    }
    let is_user = |id| cx.data.sessions.get(id).is_some_and(|session| session.standing.role == Role::User);
    match quota {
        Quota::Client => cx.requester.as_ref().is_some_and(is_user),
        Quota::Will | Quota::Delayed { .. } => cx.deferred_sender.is_some(),
        // A QoS 0 message for offline recipients arrives as a plugin's does.
        Quota::Plugin => {
            message.qos == QoS::AtMostOnce && cx.index.clients.get(&message.publisher).is_some_and(is_user)
        }
        Quota::Event | Quota::Stored => false,
    }
}

/// The input queues without a consumer that have no room for a message which is meant for somebody else.
///
/// Nobody has declared such a queue, so it may be the forgotten session of a tool that has watched `#`. If it refused
/// these messages, or filled the store with them, it would stop the chat. It still refuses those that only it takes,
/// because it may also be a backend on `#` that will be back.
pub(super) fn yielding_queues(
    cx: &Apply<'_>,
    topic: &str,
    matches: &Matches,
    entering: Entering<'_>,
    is_from_user: bool,
    quota: Quota,
) -> Missed {
    if cx.data.input_queues.is_empty() {
        return Missed::new();
    }
    let unserved = queues_of(cx, matches).filter(|(_, queue)| queue.is_input_queue() && !queue.has_consumer());
    let full = unserved.filter(|(id, queue)| {
        store::is_over_quota_in(cx, *id, *queue) || has_no_spare_room(cx, *queue, &store::room(cx, quota))
    });
    let yielding = full.filter(|(_, queue)| {
        let is_for_others = || match is_from_user {
            true => queue.only_watches(topic) && is_dispensable(cx, *queue, topic, matches),
            false => queue.only_watches(topic) || reaches_devices(cx, matches),
        };
        entering.reaches_clean_backend || reaches_connected_backend(cx, matches) || is_for_others()
    });
    yielding.map(|(id, _)| id).collect()
}

/// Whether a queue that only watches a topic is unlikely to be the reader that a user's message is meant for.
///
/// The sender's own devices prove nothing, because their filters also match what it sends to the backend.
fn is_dispensable(cx: &Apply<'_>, watcher: QueueRef<'_>, topic: &str, matches: &Matches) -> bool {
    let sender = cx.requester.and_then(|id| cx.data.sessions.get(&id)).map(|session| &session.owner.userid);
    let mut sessions = matches.route.recipients.iter().filter_map(|to| cx.data.sessions.get(&to.session));
    sessions::service_of(cx, watcher) == Service::Abandoned
        || queues_of(cx, matches).any(|(_, queue)| queue.kind().is_backend && !queue.only_watches(topic))
        || sessions.any(|session| !session.is_trusted() && sender.is_some_and(|own| *own != session.owner.userid))
}

/// The queue stops growing with the other backlogs. An abandoned session stops where a device's queue would.
fn has_no_spare_room(cx: &Apply<'_>, queue: QueueRef<'_>, room: &Room) -> bool {
    let is_abandoned_session = queue.session().is_some() && sessions::service_of(cx, queue) == Service::Abandoned;
    let kind = QueueKind { lengths: is_abandoned_session.then_some(1), ..QueueKind::of_device(false) };
    room.is_closed(queue) || room.is_full(queue.backlog().load(), kind)
}

fn reaches_connected_backend(cx: &Apply<'_>, matches: &Matches) -> bool {
    let mut sessions = matches.route.recipients.iter().filter_map(|to| cx.data.sessions.get(&to.session));
    let mut shares = queues_of(cx, matches).filter_map(|(_, queue)| queue.share());
    // The backend's exclusive queue is not one of the backend's queues, but no user has it either.
    sessions.any(|session| session.is_trusted() && session.link.is_some())
        || shares.any(|share| {
            !share.online.is_empty() && (share.kind().is_backend || share.users.is_empty() && share.creator().is_none())
        })
}

fn reaches_devices(cx: &Apply<'_>, matches: &Matches) -> bool {
    let of_backend = queues_of(cx, matches).filter(|(_, queue)| queue.kind().is_backend).count();
    matches.count() > of_backend
}
