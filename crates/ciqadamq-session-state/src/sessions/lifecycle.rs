//! The end of connections and sessions: detach, revocation and deadlines.

use ciqadamq_core::Revision;
use sha2::{Digest as _, Sha256};

use super::declared::return_unconfirmed;
use super::discards::trace_session;
use super::ended::report_session;
use super::groups::take_back;
use super::index::unlist_session;
use super::input_queues::forget_input_queue;
use super::replay::cancel_replays;
use super::service::service_clock;
use super::subscribe::unsubscribe;
use super::wills::{clear_wills_of, make_will_due};
use crate::apply::Apply;
use crate::events::Visit;
use crate::timers::Timer;
use crate::types::after;
use crate::{
    CloseReason, Detach, DiscardCause, DropReason, Effect, EndReason, Epoch, HolderKind, Leave, LossReason, Millis,
    Notice, QoS, Session, SessionId, StreamNotice, amqp, delayed, events, gaps, retained, store, streams,
};

/// How long a user stays online for a login that is taking over their last connection.
const SUCCESSOR_WAIT_SECS: u32 = 5;
/// How long a revocation refuses logins that a lagging user directory has accepted.
const REVOCATION_SECS: u32 = 3600;
/// The work of visiting a session without subscriptions and messages.
const SESSION_COST: usize = 4;
/// A search for expired messages passes this many for one unit of work.
const MESSAGES_PER_EXPIRY_STEP: usize = 1024;

pub(crate) fn detach(cx: &mut Apply<'_>, id: SessionId, leave: Leave) {
    let detach = leave.detach;
    unlink(cx, id, leave, cx.now);
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    cx.out.unused.extend(session.will.take_if(|_| !detach.publish_will).map(|will| will.payload));
    if session.expiry_secs > 0 {
        session.expiry_secs = detach.expiry_secs.unwrap_or(session.expiry_secs);
    }
    if session.expiry_secs == 0 {
        return end(cx, id, EndReason::Detached, true);
    }
    if detach.truncate && !session.is_input_queue {
        let reader = session.reader();
        session.keeps_backlog = false;
        let len_max = cx.limits.queue_messages;
        let dropped = match cx.data.rules.truncates_by_class {
            true => session.backlog.drop_while(|load| load.messages > len_max.into()),
            false => session.backlog.truncate(len_max as usize),
        };
        cx.out.discard(Some(&session.client_id), dropped, DropReason::QueueFull);
        streams::move_reader(cx, id, reader);
    }
    check_deadlines(cx, id);
}

/// See [`crate::Operation::Disconnect`].
pub(crate) fn disconnect(cx: &mut Apply<'_>, id: SessionId) {
    close(cx, id, CloseReason::Administrative);
    detach(cx, id, Leave::new(Detach::default(), u64::MAX));
}

/// Takes a session offline without a report from its node, so the whole window counts as sent.
pub(super) fn close(cx: &mut Apply<'_>, id: SessionId, reason: CloseReason) {
    close_at(cx, id, reason, cx.now);
}

pub(super) fn close_at(cx: &mut Apply<'_>, id: SessionId, reason: CloseReason, since: Millis) {
    close_with(cx, id, reason, since, true);
}

/// Like [`close`], but the messages from work queues fail.
pub(super) fn close_overdue(cx: &mut Apply<'_>, id: SessionId) {
    close_with(cx, id, CloseReason::Administrative, cx.now, false);
}

fn close_with(cx: &mut Apply<'_>, id: SessionId, reason: CloseReason, since: Millis, is_excused: bool) {
    if let Some((process, connection)) = cx.data.sessions.get(&id).and_then(|session| session.connection()) {
        cx.out.effects.addressed.push((process, Effect::Close(connection, reason)));
        let leave = Leave { is_excused, ..Leave::new(Detach::default(), u64::MAX) };
        unlink(cx, id, leave, since);
    }
}

fn unlink(cx: &mut Apply<'_>, id: SessionId, leave: Leave, since: Millis) {
    let epoch = Epoch(cx.data.next_id());
    let lags = streams::lags(cx, id);
    let clock = service_clock(cx);
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    let reader = session.reader();
    let Some(link) = session.link.take() else { return };
    cx.index.connections.edit().remove(&(link.process, session.epoch));
    let visit = Visit {
        began: session.since,
        last_seen: since.saturating_sub(leave.idle_millis.into()),
        grace_secs: if leave.has_successor { SUCCESSOR_WAIT_SECS } else { 0 },
    };
    session.epoch = epoch;
    session.since = since;
    session.keeps_backlog = lags;
    if cx.data.wills.contains_key(&session.client_id) {
        // The connection was still waiting for its predecessor's Will, so it was never accepted.
        cx.out.unused.extend(session.will.take().map(|will| will.payload));
    }
    for share_id in session.shares.iter() {
        if let Some(share) = cx.data.shares.edit().get_mut(share_id) {
            share.remove_online(id, clock);
            // A retry may have waited for this member.
            cx.changed_shares.extend(share.work.is_some().then_some(*share_id));
        }
    }
    if let Some(userid) = session.owner.userid.clone() {
        events::device_left(cx, &userid, visit);
    }
    streams::move_reader(cx, id, reader);
    events::check_stream_loss(cx, id);
    events::renew_loss_report(cx, id);
    take_back(cx, id, &link, leave.unsent.max(link.start), leave.is_excused);
    amqp::leave_queues(cx, id);
    if !cx.index.watched.is_empty() {
        cx.departed_sessions.push(id);
    }
}

pub(crate) fn end(cx: &mut Apply<'_>, id: SessionId, reason: EndReason, publish_will: bool) {
    close(cx, id, CloseReason::Administrative);
    if publish_will {
        // The end of the session cuts the Will Delay Interval short (MQTT-3.1.3-9).
        make_will_due(cx, id);
    }
    match reason {
        EndReason::Expired if has_unacknowledged(cx, id) => events::note_loss(cx, id, LossReason::SessionExpired),
        // The messages of such a session cause no push event.
        EndReason::Revoked | EndReason::Deleted => drop(events::leave_watches(cx, id)),
        _ => {}
    }
    cancel_replays(cx, id);
    let unread = streams::skip_unread(cx, id);
    if unread > 0 {
        cx.out.notify(StreamNotice::Ended(unread, reason));
        trace_session(cx, id, DiscardCause::Ended, unread);
    }
    return_unconfirmed(cx, id);
    report_session(cx, id);
    while let Some(last) = cx.data.sessions.get(&id).and_then(|session| session.subscriptions.last()) {
        if !unsubscribe(cx, id, &last.key.clone()) {
            break;
        }
    }
    let Some(session) = cx.data.sessions.edit().remove(&id) else { return };
    unlist_session(cx.index, &session);
    gaps::forget_session(cx, id);
    forget_input_queue(cx, id.as_queue());
    let Session { client_id, owner, details, will, mut window, mut backlog, .. } = session;
    cx.out.unused.extend(will.map(|will| will.payload));
    cx.out.unused.extend(window.extract(|slot| slot.is_received).iter().map(|slot| slot.delivery.payload));
    cx.out.discard(Some(&client_id), window.extract(|_| true).into_iter().map(|slot| slot.delivery), DropReason::Ended);
    let waiting = backlog.items().len();
    if cx.data.rules.budgets_ended_backlogs && waiting > cx.out.drop_notices_left {
        cx.out.unreported.ended += waiting as u64;
        cx.out.trace(HolderKind::Session, &client_id, DiscardCause::Ended, waiting as u64);
        store::release_later(cx, backlog);
    } else {
        cx.out.discard(Some(&client_id), std::iter::from_fn(|| backlog.pop()), DropReason::Ended);
    }
    let unreported = std::mem::take(&mut cx.out.unreported.ended);
    if unreported > 0 {
        cx.out.notify(StreamNotice::Ended(unreported, reason));
    }
    cx.out.tell(Effect::Notice(Notice::Ended { client_id, owner, details, reason }));
}

pub(crate) fn revoke(cx: &mut Apply<'_>, username: &str, before: Revision, clear_retained: bool) {
    let until = after(cx.now, REVOCATION_SECS);
    let key = if cx.data.rules.hides_revoked_names { revocation_key(username) } else { username.into() };
    let earlier = forget_revocation(cx, username).max(forget_revocation(cx, &key));
    let floor = earlier.map_or(before, |earlier| earlier.max(before));
    cx.data.revocations.edit().insert(key.clone(), (floor, until));
    cx.index.timers.set(Timer::Revocation(key), until);

    for id in cx.index.sessions_of(cx.data, username).map(|session| session.id).collect::<Vec<_>>() {
        if cx.data.sessions.get(&id).is_some_and(|session| session.owner.is_revoked_by(username, before)) {
            end(cx, id, EndReason::Revoked, false);
        }
    }
    if clear_retained {
        delayed::remove_delayed_of(cx, username, before);
    }
    clear_wills_of(cx, |owner| owner.is_revoked_by(username, before));
    for topic in cx.index.retained_by_user.get(username).filter(|_| clear_retained).cloned().unwrap_or_default() {
        let owner = cx.data.retained.get(&topic).and_then(|retained| retained.owner.as_ref());
        if owner.is_some_and(|owner| owner.is_revoked_by(username, before)) {
            retained::clear_retained(cx, &topic);
        }
    }
}

/// The key of a user's revocation under `Rules::hides_revoked_names`. It starts with U+0000, which no user name has.
pub(super) fn revocation_key(username: &str) -> Box<str> {
    format!("\0{:x}", Sha256::digest(username)).into()
}

/// Returns the first login revision that was valid.
pub(crate) fn forget_revocation(cx: &mut Apply<'_>, key: &str) -> Option<Revision> {
    let (floor, until) = cx.data.revocations.edit().remove(key)?;
    cx.index.timers.cancel(Timer::Revocation(key.into()), until);
    Some(floor)
}

/// Acts on a session's deadlines that have passed, and schedules the next one.
pub(crate) fn check_deadlines(cx: &mut Apply<'_>, id: SessionId) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    if session.expires_at() <= cx.now {
        return end(cx, id, EndReason::Expired, true);
    }
    let expired = session.backlog.expire(cx.now);
    if cx.data.rules.weighs_expired_messages {
        cx.budget = cx.budget.saturating_sub(expired.len());
    }
    let is_will_due = session.will_at() <= cx.now;
    let input = if session.is_input_queue { expired.clone() } else { Vec::new() };
    cx.out.discard(Some(&session.client_id), expired, DropReason::Expired);
    input.iter().for_each(|delivery| store::forget_input(cx, id.as_queue(), delivery));
    if is_will_due {
        make_will_due(cx, id);
    }
}

/// Whether a loss would be reported, and the session has QoS 1 or 2 messages of its own that its client has not got.
fn has_unacknowledged(cx: &Apply<'_>, id: SessionId) -> bool {
    let Some(session) = cx.data.sessions.get(&id).filter(|_| cx.out.losses.is_some()) else { return false };
    let sent = session.window.slots().iter().filter(|slot| !slot.is_received).map(|slot| slot.delivery.clone());
    let mut own = sent.chain(session.backlog.items().iter()).filter(|delivery| !delivery.is_shared());
    let mut streams = session.acknowledged_filters().filter_map(|filter| cx.data.streams.by_filter.get(filter));
    own.any(|delivery| delivery.qos != QoS::AtMostOnce)
        || streams.any(|stream| stream.lanes[1].after(session.cursor).len() > 0)
}

pub(crate) fn suspend(cx: &mut Apply<'_>, id: SessionId, is_suspended: bool) {
    if let Some(session) = cx.data.sessions.edit().get_mut(&id) {
        session.standing.is_suspended = is_suspended;
    }
    if is_suspended {
        events::leave_watches(cx, id);
    }
}

/// The work of [`check_deadlines`], apart from the messages that expire.
pub(crate) fn cost_of_deadline(cx: &Apply<'_>, id: SessionId) -> usize {
    let lasting = cx.data.sessions.get(&id).filter(|session| session.expires_at() > cx.now);
    match lasting.filter(|_| cx.data.rules.weighs_expired_messages) {
        Some(session) => SESSION_COST + session.queued() / MESSAGES_PER_EXPIRY_STEP,
        None => cost_of(cx, id),
    }
}

/// The work of taking a session offline, or of ending it.
pub(crate) fn cost_of(cx: &Apply<'_>, id: SessionId) -> usize {
    let parts = |session: &Session| session.subscriptions.len() + session.queued() + session.in_flight().len();
    SESSION_COST + cx.data.sessions.get(&id).map_or(0, parts)
}
