//! Push events and delivery receipts, which follow the acknowledgements of persistent sessions.

use std::collections::BTreeSet;
use std::ops::Bound::Included;

use super::devices::{Device, Devices};
use super::event::{EventTopic, Watch, WatchKey};
use crate::apply::Apply;
use crate::timers::Timer;
use crate::types::after;
use crate::{
    Blob, Delivery, Matches, Message, MessageEvent, MessageEventKind, Millis, PayloadId, PushReason, QoS, SessionId,
};

impl Apply<'_> {
    pub(crate) fn awaits_acknowledgements(&self) -> bool {
        !self.data.reports.watches.is_empty() || !self.data.reports.receipts.0.is_empty()
    }

    /// Publishes the push events of a new message for offline users, and notes which acknowledgements matter.
    pub(crate) fn await_acknowledgements(
        &mut self,
        message: &Message,
        stub: Option<&Blob>,
        delivery: &Delivery,
        matches: &Matches,
    ) {
        if !self.data.rules.follows_acknowledgements || !self.is_reported(message) {
            return;
        }
        let has_pushes = self.index.has_takers_of(EventTopic::Offline);
        let has_receipts = self.index.has_takers_of(EventTopic::Delivered);
        if !has_pushes && !has_receipts {
            return;
        }
        let mut receipts = Vec::new();
        let mut watches = Vec::new();
        for (user, devices) in self.devices_of(message, matches) {
            if has_receipts
                && devices.can_acknowledge
                && self.index.has_match(&EventTopic::Delivered.of(devices.userid))
            {
                receipts.push((delivery.payload, user));
            }
            if has_pushes && self.index.has_match(&EventTopic::Offline.of(devices.userid)) {
                watches.extend(self.watches_for(message, delivery, user, &devices));
            }
        }
        if let Some(stub) = stub.filter(|_| !receipts.is_empty()) {
            let size = stub.0.len() as u32;
            let stored = self.store(stub, size);
            self.data.stubs.insert(delivery.payload, (stored, size));
        }
        self.data.reports.receipts.0.extend(receipts);
        for (key, watch) in watches {
            if watch.connected.is_empty() {
                self.push(watch, PushReason::Offline);
            } else {
                self.index.add_watch(key, &watch);
                self.data.reports.watches.insert(key, watch);
            }
        }
    }

    /// Call it before the slot changes.
    pub(crate) fn note_acknowledgement(&mut self, id: SessionId, position: u64) {
        let Some(session) = self.data.sessions.get(&id) else { return };
        let Some(delivery) = session.window.get(position).map(|slot| &slot.delivery) else { return };
        let Some(userid) = session.owner.userid.as_ref() else { return };
        if delivery.qos == QoS::AtMostOnce || delivery.event().is_some() {
            return;
        }
        let device = match delivery.source() {
            None => id.0,
            Some(source) if self.group_of_one_user(source.share).is_some() => source.share.0,
            Some(_) => return,
        };
        let of_user = (delivery.payload, session.user_key);
        let of_device = (delivery.payload, device);
        if self.data.reports.receipts.0.remove(&of_user).is_some() {
            let event =
                self.event(MessageEventKind::Delivered, delivery, userid.clone(), Some(session.client_id.clone()));
            let (payload, size) =
                self.data.stubs.get(&delivery.payload).copied().unwrap_or((delivery.payload, delivery.size));
            let expires_at = after(self.now, self.data.policy.message_expiry_secs);
            self.report(&Delivery { payload, size, expires_at, ..Delivery::default() }, event, false);
            self.release_unneeded_stub(of_user.0);
        }
        self.take_watch(of_user);
        self.take_watch(of_device);
    }

    /// Publishes the push events that waited only for a connection that has ended.
    pub(crate) fn push_unacknowledged(&mut self, id: SessionId) {
        // A login that has taken the session over gets the messages at once.
        if self.data.sessions.get(&id).is_none_or(|session| session.link.is_none()) {
            for watch in self.leave_watches(id) {
                self.push(watch, PushReason::Disconnected);
            }
        }
    }

    /// A connection will not get this message after all, so it no longer holds back the push event.
    pub(crate) fn push_discarded(&mut self, id: SessionId, payload: PayloadId) {
        let Some(user) = self.data.sessions.get(&id).map(|session| session.user_key) else { return };
        for key in [(payload, user), (payload, id.0)] {
            if let Some(watch) = self.leave_watch(id, key) {
                self.push(watch, PushReason::Offline);
            }
        }
    }

    pub(crate) fn push_overdue(&mut self, key: WatchKey) {
        if let Some(watch) = self.take_watch(key) {
            self.push(watch, PushReason::Timeout);
        }
    }

    /// Takes a session out of its watches, and returns those that have no other connection.
    pub(crate) fn leave_watches(&mut self, id: SessionId) -> Vec<Watch> {
        let all = (id, (PayloadId(0), 0))..=(id, (PayloadId(u64::MAX), u64::MAX));
        let keys: Vec<WatchKey> = self.index.watched.range(all).map(|(_, key)| *key).collect();
        keys.into_iter().filter_map(|key| self.leave_watch(id, key)).collect()
    }

    pub(crate) fn leave_watch(&mut self, id: SessionId, key: WatchKey) -> Option<Watch> {
        self.index.watched.take(&(id, key))?;
        let watch = self.data.reports.watches.get_mut(&key)?;
        watch.connected.retain(|session| *session != id);
        if watch.connected.is_empty() { self.take_watch(key) } else { None }
    }

    /// No queue has this message any more, so nobody can acknowledge it or would get it after a push.
    pub(crate) fn forget_acknowledgements(&mut self, payload: PayloadId) {
        let first = (payload, 0);
        let watches = self.data.reports.watches.range_from(Included(&first)).map(|(key, _)| *key);
        for key in watches.take_while(|key| key.0 == payload).collect::<Vec<_>>() {
            self.take_watch(key);
        }
        let receipts = &mut self.data.reports.receipts.0;
        for key in receipts.range(first..=(payload, u64::MAX)).copied().collect::<Vec<_>>() {
            receipts.remove(&key);
        }
        self.release_unneeded_stub(payload);
    }

    pub(crate) fn release_unneeded_stub(&mut self, payload: PayloadId) {
        let mut receipts = self.data.reports.receipts.0.range((payload, 0)..=(payload, u64::MAX));
        if self.data.stubs.contains_key(&payload) && receipts.next().is_none() {
            self.out.unused.extend(self.data.stubs.remove(&payload).map(|(stub, _)| stub));
        }
    }

    /// One for the user, or one for each device.
    pub(crate) fn watches_for(
        &self,
        message: &Message,
        delivery: &Delivery,
        user: u64,
        devices: &Devices<'_>,
    ) -> Vec<(WatchKey, Watch)> {
        let policy = &self.data.delivery_policy;
        let watch = |client_id: Option<&str>, connected: Vec<SessionId>| Watch {
            delivery: delivery.clone(),
            has_own_expiry: self.has_own_expiry(message),
            userid: devices.userid.into(),
            client_id: client_id.map(Into::into),
            connected,
            due_at: if policy.push_wait_secs == 0 { Millis::MAX } else { after(self.now, policy.push_wait_secs) },
        };
        if policy.push_per_device {
            let of_device = |(number, device): (&u64, &Device<'_>)| {
                ((delivery.payload, *number), watch(Some(device.client_id), device.connected.clone()))
            };
            return devices.all.iter().map(of_device).collect();
        }
        let connected: BTreeSet<_> = devices.all.values().flat_map(|device| &device.connected).copied().collect();
        vec![((delivery.payload, user), watch(None, connected.into_iter().collect()))]
    }

    pub(crate) fn push(&mut self, watch: Watch, reason: PushReason) {
        let is_muted = self.index.are_events_muted && !self.data.rules.saves_push_events;
        if watch.delivery.expires_at > self.now && !is_muted {
            let event = self.event(MessageEventKind::Push(reason), &watch.delivery, watch.userid, watch.client_id);
            self.report(&watch.delivery, event, watch.has_own_expiry);
        }
    }

    pub(crate) fn event(
        &self,
        kind: MessageEventKind,
        message: &Delivery,
        userid: Box<str>,
        client_id: Option<Box<str>>,
    ) -> MessageEvent {
        let bytes_max = self.data.delivery_policy.event_bytes;
        MessageEvent { kind, userid, client_id, at: self.now, expires_at: message.expires_at, bytes_max }
    }

    pub(crate) fn take_watch(&mut self, key: WatchKey) -> Option<Watch> {
        let watch = self.data.reports.watches.remove(&key)?;
        self.index.timers.cancel(Timer::Watch(key), watch.due_at);
        for session in &watch.connected {
            self.index.watched.remove(&(*session, key));
        }
        Some(watch)
    }
}
