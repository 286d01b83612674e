//! Why a group, a named queue or an input queue does not take a message, and when that refuses the message for all its recipients.

use std::collections::BTreeSet;

use ciqadamq_core::EventKind;

use super::input::yielding_queues;
use crate::amqp::{Entering, NamedQueue};
use crate::apply::Apply;
use crate::sessions::{QueueRef, Share};
use crate::store::{Cost, Quota, Room, Sender};
use crate::{
    Delivery, DiscardCause, HolderKind, Matches, Message, Refusal, Service, ShareId, Usage, amqp, events, sessions,
    store,
};

/// The queues that would have refused a message, and miss it instead because nobody reads them.
pub(super) type Missed = Vec<ShareId>;

/// Refuses a message whose publisher learns of that, if its sender or one of its queues has reached a limit.
///
/// A user's queue refuses only what that user has sent, or what is meant for it alone. It misses other messages.
/// `copies` says how often the publication puts the message into a queue.
pub(super) fn check_recipients(
    cx: &mut Apply<'_>,
    message: &Message,
    matches: &Matches,
    quota: Quota,
    entering: Entering<'_>,
    copies: impl Fn(ShareId) -> u64,
) -> Result<Missed, Refusal> {
    check_sender(cx, message, matches)?;
    if let Some(headers) = amqp::routing_headers_to_keep(cx, &matches.queues, entering) {
        amqp::check_routing_headers(cx, headers)?;
    }
    if !has_queues(cx, matches) {
        return Ok(Missed::new());
    }
    let room = store::room(cx, quota);
    let bytes = u64::from(entering.route.and_then(|route| route.body_bytes).unwrap_or(message.size.get()));
    let sender = cx.sender.as_ref().map(|sender| sender.payer.key);
    let is_only_recipient = |share: &Share| match entering.reaches_sessions {
        true => !entering.may_have_direct_recipients && share.kind().is_rejecting && matches.count() == 1,
        false => matches.queues.len() == 1,
    };
    let may_refuse =
        |share: &Share| share.creator().is_none_or(|user| is_only_recipient(share) || sender == Some(user));
    refuse_or_miss(cx, matches, |cx, id, queue| {
        let added = || Usage::new(copies(id), copies(id) * bytes);
        queue.share().is_none_or(may_refuse).then(|| limit_reached(cx, queue, added(), &room))?
    })
}

/// Refuses a user's delayed message that the backend's queues would not take now. They must take it when it is due.
pub(crate) fn check_delayed_input(cx: &mut Apply<'_>, message: &Message) -> Result<(), Refusal> {
    if store::sender_of(cx, message, Quota::Client).is_none() {
        return Ok(());
    }
    let mut matches = cx.index.matches(cx.data, &message.topic, &message.publisher);
    set_sender(cx, message, &matches, Quota::Client);
    let yielding = yielding_queues(cx, &message.topic, &matches, Entering::PLAIN, true, Quota::Client);
    matches.remove_queues(&BTreeSet::from_iter(yielding));
    check_sender(cx, message, &matches)?;
    let room = store::room(cx, Quota::Client);
    refuse_or_miss(cx, &matches, |_, _, queue| room.is_closed(queue).then_some(DiscardCause::BackendFull)).map(drop)
}

/// Notes who pays for a message, and in which of its queues.
pub(super) fn set_sender(cx: &mut Apply<'_>, message: &Message, matches: &Matches, quota: Quota) {
    let pays_for_events = !cx.data.rules.limits_senders_per_queue && cx.index.has_event_takers();
    let sender = if has_queues(cx, matches) || pays_for_events { store::sender_of(cx, message, quota) } else { None };
    cx.sender = sender.map(|sender| Sender { service_min: best_service(cx, matches), ..sender });
}

/// Why a queue misses a message. `None` if it takes it.
pub(crate) fn obstacle(cx: &Apply<'_>, id: ShareId, copy: &Delivery, room: &Room) -> Option<DiscardCause> {
    let queue = cx.data.queue_ref(id)?;
    if copy.event().is_none() && store::is_over_quota_in(cx, id, queue) {
        return Some(DiscardCause::InputQuota);
    }
    if let Some(user) = queue.share().and_then(Share::creator).filter(|_| copy.is_dead_letter())
        && !cx.index.can_afford(cx.data, user, &Cost::of_bytes(copy.history_bytes()))
    {
        return Some(DiscardCause::AccountFull);
    }
    // Waiting events give way by themselves, unless their queue is a session's or drops nothing.
    let drops_events = queue.share().is_some_and(|share| !share.kind().is_rejecting);
    let is_exempt = cx.data.rules.drops_outlived_events && copy.event().is_some() && drops_events;
    let room = if is_exempt { &room.without_refusals() } else { room };
    let added = Usage::new(1, u64::from(copy.size) - copy.envelope_bytes());
    match limit_reached(cx, queue, added, room)? {
        DiscardCause::BackendFull if may_miss(cx, queue) => Some(DiscardCause::Abandoned),
        cause => Some(cause),
    }
}

/// The abandoned queues among the recipients of a message that another of the backend's queues takes.
pub(super) fn abandoned_queues(cx: &Apply<'_>, matches: &Matches) -> Missed {
    if best_service(cx, matches) == Service::Abandoned {
        return Missed::new();
    }
    queues_of(cx, matches).filter(|(_, queue)| may_miss(cx, *queue)).map(|(id, _)| id).collect()
}

/// Applies the sender's quota.
fn check_sender(cx: &mut Apply<'_>, message: &Message, matches: &Matches) -> Result<(), Refusal> {
    let Some(sender) = cx.sender.as_ref().filter(|sender| sender.is_over_quota) else { return Ok(()) };
    let has_devices = !matches.route.recipients.is_empty() || matches.readers > 0;
    let may_push = has_devices && events::is_reported(cx, message) && cx.index.has_takers_of(EventKind::Offline);
    let is_over_quota = queues_of(cx, matches).any(|(id, queue)| store::is_over_quota_in(cx, id, queue));
    if is_over_quota || may_push && !cx.data.rules.limits_senders_per_queue {
        cx.out.refuse(HolderKind::User, &sender.payer.userid, DiscardCause::InputQuota);
        return Err(Refusal::StoreFull);
    }
    Ok(())
}

/// Refuses a message for the first queue that has a `limit`, unless that queue is abandoned and can miss the message.
fn refuse_or_miss(
    cx: &mut Apply<'_>,
    matches: &Matches,
    limit: impl Fn(&Apply<'_>, ShareId, QueueRef<'_>) -> Option<DiscardCause>,
) -> Result<Missed, Refusal> {
    let limited: Vec<_> = queues_of(cx, matches).filter_map(|(id, queue)| Some((id, limit(cx, id, queue)?))).collect();
    let abandoned = if limited.is_empty() { Missed::new() } else { abandoned_queues(cx, matches) };
    let abandoned = BTreeSet::from_iter(abandoned);
    let Some((id, cause)) = limited.iter().find(|(id, _)| !abandoned.contains(id)) else {
        return Ok(limited.into_iter().map(|(id, _)| id).collect());
    };
    if let Some((holder, name)) = cx.data.queue_ref(*id).map(QueueRef::label) {
        cx.out.refuse(holder, &name, *cause);
    }
    Err(Refusal::StoreFull)
}

/// `added` is what the message counts as against the queue's own limits.
fn limit_reached(cx: &Apply<'_>, queue: QueueRef<'_>, added: Usage, room: &Room) -> Option<DiscardCause> {
    let Some(share) = queue.share() else { return room.is_closed(queue).then_some(DiscardCause::BackendFull) };
    let rejecting = share.queue.as_deref().filter(|queue| queue.settings.rejects_publish);
    let is_too_long = |queue: &NamedQueue| {
        let held = &queue.extension.held.letters;
        queue.overflows(&share.backlog, added.messages + held.items().len() as u64, added.bytes + held.body_bytes())
    };
    if rejecting.is_some_and(is_too_long) {
        return Some(DiscardCause::LengthLimit);
    }
    if room.is_closed(queue) {
        return Some(DiscardCause::BackendFull);
    }
    if amqp::holds_too_much(cx, share) {
        return Some(DiscardCause::AccountFull);
    }
    let is_full = || room.is_full(share.backlog.load(), share.kind());
    if rejecting.is_some() && room.keeps_rejecting(share.kind()) && is_full() {
        return Some(DiscardCause::QueueFull);
    }
    // Any other queue that is full by itself drops its oldest message instead.
    let is_user_full = share.creator().is_some_and(|user| room.is_user_full(cx.index.counts.user_load(user)));
    (is_user_full && !is_full()).then_some(DiscardCause::AccountFull)
}

/// Whether one of the backend's queues is abandoned, and has not asked to refuse messages.
fn may_miss(cx: &Apply<'_>, queue: QueueRef<'_>) -> bool {
    let kind = queue.kind();
    kind.is_backend && !kind.is_rejecting && sessions::service_of(cx, queue) == Service::Abandoned
}

/// How well the best served of the backend's queues among the recipients is read.
fn best_service(cx: &Apply<'_>, matches: &Matches) -> Service {
    let of_backend = queues_of(cx, matches).filter(|(_, queue)| queue.kind().is_backend);
    of_backend.map(|(_, queue)| sessions::service_of(cx, queue)).max().unwrap_or(Service::Abandoned)
}

fn has_queues(cx: &Apply<'_>, matches: &Matches) -> bool {
    ids_of(cx, matches).next().is_some()
}

/// The named queues, the groups, and the sessions that are input queues.
pub(super) fn queues_of<'s>(cx: &'s Apply<'_>, matches: &'s Matches) -> impl Iterator<Item = (ShareId, QueueRef<'s>)> {
    ids_of(cx, matches).filter_map(|id| Some((id, cx.data.queue_ref(id)?)))
}

fn ids_of<'s>(cx: &'s Apply<'_>, matches: &'s Matches) -> impl Iterator<Item = ShareId> {
    let inputs = &cx.data.input_queues;
    let sessions = matches.route.recipients.iter().take_while(|_| !inputs.is_empty());
    let sessions = sessions.map(|recipient| recipient.session.as_queue()).filter(|id| inputs.contains(*id));
    matches.queues.iter().chain(&matches.route.shares).copied().chain(sessions)
}
