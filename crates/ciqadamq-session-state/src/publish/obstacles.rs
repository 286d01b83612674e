//! Why a group or a named queue does not take a message, and when that refuses the message for all its recipients.

use crate::amqp::{Entering, NamedQueue};
use crate::apply::Apply;
use crate::events::EventTopic;
use crate::sessions::Share;
use crate::store::{Cost, Quota, Room};
use crate::{Delivery, DiscardCause, Matches, Message, Refusal, amqp, events, store};

/// Refuses a message whose publisher learns of that, if its sender or one of its queues has reached a limit.
///
/// A user's queue refuses only what that user has sent, or what is meant for it alone. It misses other messages.
pub(super) fn check_recipients(
    cx: &mut Apply<'_>,
    message: &Message,
    matches: &Matches,
    quota: Quota,
    entering: Entering<'_>,
) -> Result<(), Refusal> {
    check_sender(cx, message, matches)?;
    if let Some(headers) = amqp::routing_headers_to_keep(cx, &matches.queues, entering) {
        amqp::check_routing_headers(cx, headers)?;
    }
    if matches.queues.is_empty() && matches.route.shares.is_empty() {
        return Ok(());
    }
    let room = store::room(cx, quota);
    let bytes = entering.route.and_then(|route| route.body_bytes).unwrap_or(message.size.get());
    let is_only_recipient = !entering.reaches_sessions && matches.queues.len() == 1;
    let sender = cx.sender.as_ref().map(|sender| sender.payer.key);
    let may_refuse = |share: &&Share| share.creator().is_none_or(|user| is_only_recipient || sender == Some(user));
    let mut shares = shares_of(cx, matches).filter(may_refuse);
    let refusal = shares.find_map(|share| Some((share.label(), limit_reached(cx, share, bytes.into(), &room)?)));
    drop(shares);
    let Some(((holder, name), cause)) = refusal else { return Ok(()) };
    cx.out.refuse(holder, &name, cause);
    Err(Refusal::StoreFull)
}

/// Refuses a user's delayed message that the backend's queues would not take now. They must take it when it is due.
pub(crate) fn check_delayed_input(cx: &mut Apply<'_>, message: &Message) -> Result<(), Refusal> {
    cx.sender = store::sender_of(cx, message, Quota::Client);
    if cx.sender.is_none() {
        return Ok(());
    }
    let matches = cx.index.matches(cx.data, &message.topic, &message.publisher);
    check_sender(cx, message, &matches)?;
    let room = store::room(cx, Quota::Client);
    let closed = shares_of(cx, &matches).find(|share| room.is_closed(share)).map(Share::label);
    let Some((holder, name)) = closed else { return Ok(()) };
    cx.out.refuse(holder, &name, DiscardCause::BackendFull);
    Err(Refusal::StoreFull)
}

/// Why a group or a queue misses a message. `None` if it takes it.
pub(crate) fn obstacle(cx: &Apply<'_>, share: &Share, copy: &Delivery, room: &Room) -> Option<DiscardCause> {
    let is_over_quota = cx.sender.as_ref().is_some_and(|sender| sender.is_over_quota);
    if is_over_quota && copy.event().is_none() && share.kind().is_backend {
        return Some(DiscardCause::InputQuota);
    }
    if let Some(user) = share.creator().filter(|_| copy.is_dead_letter())
        && !cx.index.can_afford(cx.data, user, &Cost::of_bytes(copy.history_bytes()))
    {
        return Some(DiscardCause::AccountFull);
    }
    limit_reached(cx, share, u64::from(copy.size) - copy.envelope_bytes(), room)
}

/// Applies the sender's quota, if the message or its push events may wait in the backend's queues.
fn check_sender(cx: &mut Apply<'_>, message: &Message, matches: &Matches) -> Result<(), Refusal> {
    if cx.sender.as_ref().is_none_or(|sender| !sender.is_over_quota) {
        return Ok(());
    }
    let has_devices = !matches.route.recipients.is_empty() || matches.readers > 0;
    let may_push = has_devices && events::is_reported(cx, message) && cx.index.has_takers_of(EventTopic::Offline);
    let is_input = shares_of(cx, matches).any(|share| share.kind().is_backend);
    if is_input || may_push { store::check_input_quota(cx) } else { Ok(()) }
}

/// `bytes` is what the message counts as against the queue's own limits.
fn limit_reached(cx: &Apply<'_>, share: &Share, bytes: u64, room: &Room) -> Option<DiscardCause> {
    let rejecting = share.queue.as_deref().filter(|queue| queue.settings.rejects_publish);
    let is_full = |queue: &NamedQueue| {
        let held = &queue.extension.held.letters;
        queue.overflows(&share.backlog, 1 + held.items().len() as u64, bytes + held.body_bytes())
    };
    if rejecting.is_some_and(is_full) {
        return Some(DiscardCause::LengthLimit);
    }
    if room.is_closed(share) {
        return Some(DiscardCause::BackendFull);
    }
    if amqp::holds_too_much(cx, share) {
        return Some(DiscardCause::AccountFull);
    }
    // A queue that is full by itself drops its oldest message instead.
    let is_user_full = |user: &u64| room.is_user_full(cx.index.counts.user_load(*user));
    let user = share.creator().filter(is_user_full);
    user.filter(|_| !room.is_full(share.backlog.load(), share.kind())).map(|_| DiscardCause::AccountFull)
}

fn shares_of<'s>(cx: &'s Apply<'_>, matches: &'s Matches) -> impl Iterator<Item = &'s Share> {
    matches.queues.iter().chain(&matches.route.shares).filter_map(|id| cx.data.shares.get(id))
}
