//! Publishes the events that the state causes by itself.

use std::num::NonZeroU32;

use ciqadamq_core::EventKind;

use super::legacy::admit_event_by_itself;
use crate::amqp::Entering;
use crate::apply::Apply;
use crate::state::Index;
use crate::store::Quota;
use crate::{
    Audience, Delivery, DiscardCause, DropReason, EVENT_PREFIX, HolderKind, Matches, Message, MessageEvent, Millis,
    QoS, Refusal, Retain, StreamNotice, UserEvent, amqp, publish, sessions, store,
};

/// The first word in the routing key of an event.
const FIRST_WORD: &str = EVENT_PREFIX.split_at(EVENT_PREFIX.len() - 1).0;

pub(crate) enum PendingEvent {
    User(UserEvent),
    /// The delivery holds a reference to its payload. The flag says that its expiry applies in named queues too.
    Message(Delivery, bool),
}

/// Whether a message can cause push events and receipts.
pub(crate) fn is_reported(cx: &Apply<'_>, message: &Message) -> bool {
    message.qos != QoS::AtMostOnce
        && cx.index.has_event_takers()
        && !message.topic.starts_with('$')
        && !cx.data.settings.is_fanout(&message.topic)
}

/// Queues an event about a stored message.
pub(super) fn report(cx: &mut Apply<'_>, message: &Delivery, event: MessageEvent, has_own_expiry: bool) {
    cx.index.payloads.hold(message.payload, message.size);
    cx.pending_events.push_back(PendingEvent::Message(message.to_event(event), has_own_expiry));
}

pub(crate) fn publish_pending(cx: &mut Apply<'_>, event: PendingEvent) {
    match event {
        PendingEvent::User(event) => publish_user_event(cx, &event, cx.data.settings.message_expiry_secs),
        PendingEvent::Message(delivery, has_own_expiry) => publish_message_event(cx, delivery, has_own_expiry),
    }
}

/// Clean sessions get an event even if the store refuses it.
pub(super) fn publish_user_event(cx: &mut Apply<'_>, event: &UserEvent, expiry_secs: u32) {
    let Some(message) = event_message(cx, event, expiry_secs) else { return };
    match publish::publish(cx, &message, Quota::Event) {
        // The userid is no valid topic level.
        Err(Refusal::Invalid) => return,
        Err(_) => {
            cx.out.notify(StreamNotice::Dropped(1, DropReason::QueueFull));
            let userid = message.topic.rsplit('/').next().unwrap_or_default();
            cx.out.trace(HolderKind::User, userid, DiscardCause::StoreFull, 1);
        }
        Ok(_) => {}
    }
    cx.out.effects.wills.push(message);
}

/// `None` if nobody subscribes to the event.
pub(super) fn event_message(cx: &Apply<'_>, event: &UserEvent, expiry_secs: u32) -> Option<Message> {
    let topic = event.topic();
    let content = (!cx.index.are_events_muted && cx.index.has_match(&topic)).then(|| event.encode())??;
    Some(Message {
        topic: topic.into(),
        qos: QoS::AtLeastOnce,
        retain: Retain::No,
        publisher: Box::default(),
        expiry_secs,
        size: content.0.len().try_into().ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MAX),
        content,
        audience: Audience::All,
        members: Vec::new(),
    })
}

/// The event's queues hold the payload of its message.
fn publish_message_event(cx: &mut Apply<'_>, delivery: Delivery, has_own_expiry: bool) {
    let payload = delivery.payload;
    let topic = delivery.event().map(MessageEvent::topic).unwrap_or_default();
    let matches = publish::private_recipients(cx, &topic, "");
    let Matches { route, queues, .. } = &matches;
    let is_admitted = cx.data.rules.admits_events_with_messages;
    if is_admitted || admit_event_by_itself(cx, &matches) {
        // Only a queue that drops no events can be closed to them.
        let is_exempt = is_admitted && !cx.data.rules.keeps_rejecting_queues;
        let room = store::room(cx, if is_exempt { Quota::Stored } else { Quota::Event });
        let left_millis = delivery.expires_at.saturating_sub(cx.now).max(1).unsigned_abs();
        let expiry_millis = has_own_expiry.then_some(left_millis);
        let entering = Entering { expiry_millis, ..Entering::PLAIN };
        let own_expiry = if has_own_expiry { delivery.expires_at } else { Millis::MAX };
        let for_groups = sessions::with_affinity_to(cx, &delivery, &topic);
        publish::fan_out(cx, &delivery, Some(&for_groups), own_expiry, (&topic, route), None, &room);
        amqp::enqueue_all(cx, queues, &delivery, &topic, entering, &room);
    } else {
        cx.out.notify(StreamNotice::Dropped(1, DropReason::QueueFull));
    }
    if matches.has_clean_subscribers {
        let for_clean_sessions = event_message(cx, &UserEvent::About(delivery), u32::MAX);
        cx.out.effects.wills.extend(for_clean_sessions);
    }
    cx.out.unused.push(payload);
}

impl Index {
    /// Whether any event may have a subscriber or a queue.
    pub(crate) fn has_event_takers(&self) -> bool {
        (self.routes.has_event_filters() || self.has_binding_under(FIRST_WORD)) && !self.are_events_muted
    }

    /// Whether an event of this kind may have a subscriber or a queue.
    pub(crate) fn has_takers_of(&self, kind: EventKind) -> bool {
        self.has_event_takers()
            && (self.routes.has_event_filter(kind.as_str()) || self.may_bind_under(FIRST_WORD, kind.as_str()))
    }
}
