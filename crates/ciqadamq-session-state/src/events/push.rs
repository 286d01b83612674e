//! Push events and delivery receipts, which follow the acknowledgements of persistent sessions.

use std::collections::BTreeSet;
use std::ops::Bound::Included;

use ciqadamq_core::{AllowedEvents, EventKind};

use super::devices::{Device, Devices, devices_of, group_of_one_user};
use super::event::WatchKey;
use super::publication::{is_reported, report};
use super::watch::{Push, Watch};
use crate::apply::Apply;
use crate::state::{Data, Index};
use crate::timers::Timer;
use crate::types::after;
use crate::{
    Blob, Delivery, Matches, Message, MessageEvent, MessageEventKind, Millis, PayloadId, PushReason, QoS, SessionId,
    publish, store,
};

pub(crate) fn awaits_acknowledgements(cx: &Apply<'_>) -> bool {
    cx.data.reports.watches.len() > 0 || !cx.data.reports.receipts.is_empty()
}

/// Publishes the push events of a new message for offline users, and notes which acknowledgements matter.
///
/// Every later event starts from a watch or a pending receipt that is made here, so `allowed` need not be stored.
pub(crate) fn await_acknowledgements(
    cx: &mut Apply<'_>,
    message: &Message,
    stub: Option<&Blob>,
    delivery: &Delivery,
    matches: &Matches,
    allowed: AllowedEvents,
) {
    if !cx.data.rules.follows_acknowledgements || !is_reported(cx, message) {
        return;
    }
    let has_pushes = allowed.offline && cx.index.has_takers_of(EventKind::Offline);
    let has_receipts = allowed.delivered && cx.index.has_takers_of(EventKind::Delivered);
    if !has_pushes && !has_receipts {
        return;
    }
    let mut receipts = Vec::new();
    let mut pushes = Vec::new();
    for (user, devices) in devices_of(cx, message, matches) {
        if has_receipts && devices.can_acknowledge && cx.index.has_match(&EventKind::Delivered.topic(devices.userid)) {
            receipts.push((delivery.payload, user));
        }
        if has_pushes && cx.index.has_match(&EventKind::Offline.topic(devices.userid)) {
            pushes.extend(pushes_for(cx, message, delivery, user, &devices));
        }
    }
    if let Some(stub) = stub.filter(|_| !receipts.is_empty() && !cx.data.stubs.contains_key(&delivery.payload)) {
        let size = stub.0.len() as u32;
        let stored = store::store(cx, stub, size);
        cx.data.stubs.edit().insert(delivery.payload, (stored, size));
    }
    cx.data.reports.edit().receipts.extend(receipts);
    let wait_secs = cx.data.settings.push_wait_secs;
    let due_at = if wait_secs == 0 { Millis::MAX } else { after(cx.now, wait_secs) };
    for (key, pending, connected) in pushes {
        if connected.is_empty() {
            push(cx, pending, PushReason::Offline);
        } else if cx.data.reports.watches.get(&key).is_none() {
            // A wildcard subscriber gets a copy for each user of a list, and one watch for all of them.
            let watch = Watch::new(pending, connected, due_at);
            index_watch(cx.index, key, &watch);
            cx.data.reports.edit().watches.insert(key, watch);
        }
    }
}

/// Whether the backend takes the push events that this message causes for a user.
pub(crate) fn wants_push(cx: &Apply<'_>, message: &Message, userid: &str) -> bool {
    is_reported(cx, message) && cx.index.has_match(&EventKind::Offline.topic(userid)) && !is_banned(cx, userid)
}

/// A push event has the message's text, so a banned person would go on reading a room in notifications.
fn is_banned(cx: &Apply<'_>, userid: &str) -> bool {
    cx.data.rules.withholds_banned_pushes && cx.data.restrictions.of(userid).banned_at.is_some()
}

/// Publishes the push event for the user of a list whose copy this is.
pub(crate) fn push_without_session(cx: &mut Apply<'_>, message: &Message, delivery: &Delivery) {
    let kind = MessageEventKind::Push(PushReason::NoSession);
    let event = event(cx, kind, delivery, delivery.userid().unwrap_or_default().into(), None);
    report(cx, delivery, event, publish::has_own_expiry(cx, message));
}

/// Publishes the receipt of an acknowledged message, and cancels its push event. Call it before the slot changes.
pub(crate) fn note_acknowledgement(cx: &mut Apply<'_>, id: SessionId, position: u64) {
    let Some(session) = cx.data.sessions.get(&id) else { return };
    let Some(delivery) = session.window.get(position).map(|slot| &slot.delivery) else { return };
    let Some(userid) = session.owner.userid.as_ref() else { return };
    if delivery.qos == QoS::AtMostOnce || delivery.event().is_some() {
        return;
    }
    let device = match delivery.source() {
        None => id.0,
        Some(source) if group_of_one_user(cx, source.share).is_some() => source.share.0,
        Some(_) => return,
    };
    let of_user = (delivery.payload, session.user_key);
    let of_device = (delivery.payload, device);
    if cx.data.reports.edit().receipts.remove(of_user) {
        let event = event(cx, MessageEventKind::Delivered, delivery, userid.clone(), Some(session.client_id.clone()));
        let (payload, size) =
            cx.data.stubs.get(&delivery.payload).copied().unwrap_or((delivery.payload, delivery.size));
        let expires_at = after(cx.now, cx.data.settings.message_expiry_secs);
        let content = Delivery { payload, size, expires_at, ..Delivery::default() };
        report(cx, &content.with_userid(delivery.shared_userid()), event, false);
        release_unneeded_stub(cx, of_user.0);
    }
    take_watch(cx, of_user);
    take_watch(cx, of_device);
}

/// Publishes the push events that waited only for a connection that has ended.
pub(crate) fn push_unacknowledged(cx: &mut Apply<'_>, id: SessionId) {
    // A login that has taken the session over gets the messages at once.
    if cx.data.sessions.get(&id).is_none_or(|session| session.link.is_none()) {
        for watch in leave_watches(cx, id) {
            push(cx, watch.push(), PushReason::Disconnected);
        }
    }
}

/// A connection will not get this message after all, so it no longer holds back the push event.
pub(crate) fn push_discarded(cx: &mut Apply<'_>, id: SessionId, payload: PayloadId) {
    let Some(user) = cx.data.sessions.get(&id).map(|session| session.user_key) else { return };
    for key in [(payload, user), (payload, id.0)] {
        if let Some(watch) = leave_watch(cx, id, key) {
            push(cx, watch.push(), PushReason::Offline);
        }
    }
}

pub(crate) fn push_overdue(cx: &mut Apply<'_>, key: WatchKey) {
    if let Some(watch) = take_watch(cx, key) {
        push(cx, watch.push(), PushReason::Timeout);
    }
}

/// Takes a session out of its watches, and returns those that have no other connection.
pub(crate) fn leave_watches(cx: &mut Apply<'_>, id: SessionId) -> Vec<Watch> {
    let all = (id, (PayloadId(0), 0))..=(id, (PayloadId(u64::MAX), u64::MAX));
    let keys: Vec<WatchKey> = cx.index.watched.range(all).map(|(_, key)| *key).collect();
    keys.into_iter().filter_map(|key| leave_watch(cx, id, key)).collect()
}

fn leave_watch(cx: &mut Apply<'_>, id: SessionId, key: WatchKey) -> Option<Watch> {
    cx.index.watched.edit().take(&(id, key))?;
    let watch = cx.data.reports.edit().watches.get_mut(&key)?;
    watch.connected = watch.connected.iter().copied().filter(|session| *session != id).collect();
    if watch.connected.is_empty() { take_watch(cx, key) } else { None }
}

/// No queue has this message any more, so nobody can acknowledge it or would get it after a push.
pub(crate) fn forget_acknowledgements(cx: &mut Apply<'_>, payload: PayloadId) {
    let first = (payload, 0);
    let watches = cx.data.reports.watches.range_from(Included(&first)).map(|(key, _)| *key);
    for key in watches.take_while(|key| key.0 == payload).collect::<Vec<_>>() {
        take_watch(cx, key);
    }
    cx.data.reports.edit().receipts.remove_message(payload);
    release_unneeded_stub(cx, payload);
}

fn release_unneeded_stub(cx: &mut Apply<'_>, payload: PayloadId) {
    if cx.data.stubs.contains_key(&payload) && !cx.data.reports.receipts.has_message(payload) {
        cx.out.unused.extend(cx.data.stubs.edit().remove(&payload).map(|(stub, _)| stub));
    }
}

/// One push event for the user, or one for each device if the policy asks for that. Each comes with the connections that
/// can prevent it.
fn pushes_for(
    cx: &Apply<'_>,
    message: &Message,
    delivery: &Delivery,
    user: u64,
    devices: &Devices<'_>,
) -> Vec<(WatchKey, Push, Box<[SessionId]>)> {
    let push = |client_id: Option<&str>| Push {
        delivery: delivery.clone(),
        has_own_expiry: publish::has_own_expiry(cx, message),
        userid: devices.userid.into(),
        client_id: client_id.map(Into::into),
    };
    if cx.data.settings.push_per_device {
        let of_device = |(number, device): (&u64, &Device<'_>)| {
            ((delivery.payload, *number), push(Some(device.client_id)), device.connected.as_slice().into())
        };
        return devices.all.iter().map(of_device).collect();
    }
    let connected: BTreeSet<_> = devices.all.values().flat_map(|device| &device.connected).copied().collect();
    vec![((delivery.payload, user), push(None), connected.into_iter().collect())]
}

fn push(cx: &mut Apply<'_>, Push { delivery, has_own_expiry, userid, client_id }: Push, reason: PushReason) {
    let is_muted = cx.index.are_events_muted && !cx.data.rules.saves_push_events;
    // The sessions of a banned userid can outlast the entry with the ban.
    if delivery.expires_at > cx.now && !is_muted && !is_banned(cx, &userid) {
        let event = event(cx, MessageEventKind::Push(reason), &delivery, userid, client_id);
        report(cx, &delivery, event, has_own_expiry);
    }
}

fn event(
    cx: &Apply<'_>,
    kind: MessageEventKind,
    message: &Delivery,
    userid: Box<str>,
    client_id: Option<Box<str>>,
) -> MessageEvent {
    let bytes_max = cx.data.settings.event_bytes;
    MessageEvent { kind, userid, client_id, at: cx.now, expires_at: message.expires_at, bytes_max }
}

fn take_watch(cx: &mut Apply<'_>, key: WatchKey) -> Option<Watch> {
    let watch = cx.data.reports.edit().watches.remove(&key)?;
    cx.index.timers.cancel(Timer::Watch(key), watch.due_at);
    for session in &watch.connected {
        cx.index.watched.edit().remove(&(*session, key));
    }
    Some(watch)
}

fn index_watch(index: &mut Index, key: WatchKey, watch: &Watch) {
    index.watched.edit().extend(watch.connected.iter().map(|session| (*session, key)));
    index.timers.set(Timer::Watch(key), watch.due_at);
}

/// Indexes the watches and the stubs of a snapshot.
pub(crate) fn index_reports(data: &Data, index: &mut Index) {
    data.reports.watches.iter().for_each(|(key, watch)| index_watch(index, *key, watch));
    data.stubs.values().for_each(|(stub, size)| index.payloads.hold(*stub, *size));
}

pub(crate) fn restore_receipts(cx: &mut Apply<'_>, receipts: Vec<WatchKey>) {
    cx.data.reports.edit().receipts.extend(receipts);
}

pub(crate) fn restore_stub(cx: &mut Apply<'_>, message: PayloadId, stub: &Delivery) {
    if cx.data.reports.receipts.has_message(message) && !cx.data.stubs.contains_key(&message) {
        cx.index.payloads.hold(stub.payload, stub.size);
        cx.data.stubs.edit().insert(message, (stub.payload, stub.size));
    }
}

/// A message that has lost its stub still causes its receipt.
pub(crate) fn drop_unreadable_stubs(cx: &mut Apply<'_>, lost: &BTreeSet<PayloadId>) {
    let stubs = cx.data.stubs.iter().filter(|(_, (stub, _))| lost.contains(stub));
    for message in stubs.map(|(message, _)| *message).collect::<Vec<_>>() {
        cx.out.unused.extend(cx.data.stubs.edit().remove(&message).map(|(stub, _)| stub));
    }
}
