//! Publishes the events that the state causes by itself.

use std::num::NonZeroU32;

use crate::amqp::Entering;
use crate::apply::Apply;
use crate::store::Quota;
use crate::{
    Audience, Delivery, DiscardCause, DropReason, HolderKind, Matches, Message, MessageEvent, QoS, Refusal, Retain,
    StreamNotice, UserEvent, streams,
};

pub(crate) enum PendingEvent {
    User(UserEvent),
    /// It holds a reference to its payload. The flag says that its expiry applies in named queues too.
    Message(Delivery, bool),
}

impl Apply<'_> {
    /// Whether a message can cause push events and receipts.
    pub(crate) fn is_reported(&self, message: &Message) -> bool {
        message.qos != QoS::AtMostOnce
            && self.index.has_event_takers()
            && !message.topic.starts_with('$')
            && !self.data.policy.is_fanout(&message.topic)
    }

    /// Queues an event about a stored message.
    pub(crate) fn report(&mut self, message: &Delivery, event: MessageEvent, has_own_expiry: bool) {
        self.index.payloads.hold(message.payload, message.size);
        self.pending_events.push_back(PendingEvent::Message(message.to_event(event), has_own_expiry));
    }

    pub(crate) fn publish_pending(&mut self, event: PendingEvent) {
        match event {
            PendingEvent::User(event) => self.publish_user_event(&event, self.data.policy.message_expiry_secs),
            PendingEvent::Message(delivery, has_own_expiry) => self.publish_message_event(delivery, has_own_expiry),
        }
    }

    /// Clean sessions get an event even if the store refuses it.
    pub(crate) fn publish_user_event(&mut self, event: &UserEvent, expiry_secs: u32) {
        let Some(message) = self.event_message(event, expiry_secs) else { return };
        match self.publish(&message, Quota::Event) {
            // The userid is no valid topic level.
            Err(Refusal::Invalid) => return,
            Err(_) => {
                self.out.notify(StreamNotice::Dropped(1, DropReason::QueueFull));
                let userid = message.topic.rsplit('/').next().unwrap_or_default();
                self.out.trace(HolderKind::User, userid, DiscardCause::StoreFull, 1);
            }
            Ok(_) => {}
        }
        self.out.effects.wills.push(message);
    }

    /// `None` if nobody subscribes to the event.
    pub(crate) fn event_message(&self, event: &UserEvent, expiry_secs: u32) -> Option<Message> {
        let topic = event.topic();
        let content = (!self.index.are_events_muted && self.index.has_match(&topic)).then(|| event.encode())??;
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
    pub(crate) fn publish_message_event(&mut self, delivery: Delivery, has_own_expiry: bool) {
        let payload = delivery.payload;
        let topic = delivery.event().map(MessageEvent::topic).unwrap_or_default();
        let matches = self.event_recipients(&topic);
        let Matches { route, queues, .. } = &matches;
        let is_admitted = self.data.rules.admits_events_with_messages;
        if is_admitted || self.admit_event_by_itself(&matches) {
            let room = if is_admitted { self.room(Quota::Stored) } else { self.room(Quota::Event) };
            let left_millis = delivery.expires_at.saturating_sub(self.now).max(1).unsigned_abs();
            let expiry_millis = has_own_expiry.then_some(left_millis);
            let entering = Entering { expiry_millis, is_refusable: false, reaches_sessions: true, route: None };
            self.fan_out(&delivery, Some(&self.with_affinity_to(&delivery, &topic)), route, &room);
            self.enqueue_all(queues, &delivery, &topic, entering, &room);
        } else {
            self.out.notify(StreamNotice::Dropped(1, DropReason::QueueFull));
        }
        if self.index.routes.has_clean_match(&topic) {
            let for_clean_sessions = self.event_message(&UserEvent::About(delivery), u32::MAX);
            self.out.effects.wills.extend(for_clean_sessions);
        }
        self.out.unused.push(payload);
    }

    /// A stream takes only new payloads, so its readers get private copies.
    pub(crate) fn event_recipients(&self, topic: &str) -> Matches {
        let mut matches = self.index.matches(self.data, topic, "");
        let streams = std::mem::take(&mut matches.streams);
        let readers = streams::readers_of(self, &streams);
        matches.route.recipients.extend(readers.flat_map(|session| session.recipients(topic, "")));
        matches
    }
}
