//! Gives a connection its session: ownership, the session limit and takeover.

use std::num::NonZeroU16;

use super::crowding::admit_session;
use super::declared::leave_declared;
use super::delivery::{limit_window, refill};
use super::index::{list_session, unlist_session};
use super::input_queues::unprotect_session;
use super::lifecycle::{check_deadlines, close, end};
use super::nodes::lose_if_departed;
use super::session::{Link, Role, Standing};
use super::wills::store_will;
use crate::apply::{Apply, Outcome};
use crate::store::{Quota, window_max};
use crate::types::after;
use crate::{
    Attach, Claim, CloseReason, ConnectionId, EndReason, Epoch, Handle, Owner, Refusal, Reply, Session, SessionId,
    SessionIdentity, Token, amqp, events, store, streams, userids,
};

/// How long a node may still send QoS 0 messages to the node of a connection that has ended. This is twice a lease.
const STALE_ROUTE_SECS: u32 = 3;

pub(crate) fn attach(
    cx: &mut Apply<'_>,
    connection: ConnectionId,
    attach: &Attach,
    receive_max: Option<NonZeroU16>,
    role: Role,
    token: Option<Token>,
) -> Outcome {
    let process = cx.out.origin;
    if cx.data.member(process).is_none_or(|member| member.is_down) {
        return Err(Refusal::NodeDown);
    }
    if cx.data.is_restoring() {
        return Err(Refusal::Restoring);
    }
    let restriction = attach.owner.userid.as_deref().map(|userid| cx.data.restrictions.of(userid));
    if is_revoked(cx, &attach.owner) || restriction.is_some_and(|restriction| !restriction.admits(token)) {
        return Err(Refusal::Revoked);
    }
    let resumed = take_over(cx, attach, role)?.and_then(|id| {
        if streams::lags(cx, id) && cx.data.sessions.get(&id).is_some_and(|session| !session.keeps_backlog) {
            // The session gets only the newest messages of each lane. One cursor cannot skip a different number of
            // messages in each lane, so they move to its backlog.
            streams::unstream(cx, id, &store::room(cx, Quota::Stored));
        }
        // These losses belong to the time before this login.
        events::check_stream_loss(cx, id);
        events::note_losses(cx);
        cx.data.sessions.edit().remove(&id).inspect(|session| unlist_session(cx.index, session))
    });
    let (is_present, epoch) = (resumed.is_some(), Epoch(cx.data.next_id()));
    let mut session = resumed.unwrap_or_else(|| Session {
        id: SessionId(epoch.0),
        client_id: attach.client_id.clone(),
        is_persistent: attach.expiry_secs > 0,
        created_at: cx.now,
        ..Session::default()
    });
    let reader = session.reader();
    let earlier_user = session.limited_user();
    session.keeps_backlog = false;
    session.standing = Standing { role, ..Standing::default() };
    // Resuming cancels a Will whose delay has not passed (MQTT-3.1.3-9).
    cx.out.unused.extend(session.will.take().map(|will| will.payload));
    session.will = attach.will.as_ref().map(|will| store_will(cx, will));
    (session.epoch, session.attach_epoch, session.node) = (epoch, epoch, process.node);
    (session.owner, session.details) = (attach.owner.clone(), attach.details.clone());
    (session.expiry_secs, session.since) = (attach.expiry_secs, cx.now);
    let start = session.window.end();
    let window = limit_window(cx, attach.window);
    let bytes_max = if cx.data.rules.limits_windows { window_max(&cx.limits).bytes } else { u64::MAX };
    let window_bytes = attach.window_bytes.min(bytes_max);
    let identity = SessionIdentity::new(&attach.client_id, &attach.owner);
    let skips_held_ids = cx.data.rules.skips_held_ids;
    session.link = Some(Box::new(Link {
        process,
        connection,
        window,
        window_bytes,
        start,
        bound: start,
        identity,
        receive_max,
        skips_held_ids,
    }));
    for id in session.shares.iter() {
        if let Some(share) = cx.data.shares.edit().get_mut(id) {
            share.note_login(&session);
        }
    }
    session.derive_user_key();
    list_session(cx.index, &session);
    if session.limited_user() != earlier_user {
        cx.index.accounts.remove_subscriptions(earlier_user, session.subscription_bytes());
        cx.index.accounts.add_subscriptions(session.limited_user(), session.subscription_bytes());
    }
    cx.out.wake(&session);
    let handle = session.handle();
    cx.data.sessions.edit().insert(session.id, session);
    streams::move_reader(cx, handle.session, reader);
    if role == Role::Superuser {
        amqp::trust_own_queues(cx, handle.session);
    } else {
        leave_declared(cx, handle.session);
        unprotect_session(cx, handle.session);
    }
    refill(cx, handle.session);
    if let Some(userid) = &attach.owner.userid {
        events::device_connected(cx, userid);
    }
    Ok(Reply::Attached { handle, is_present })
}

pub(crate) fn is_revoked(cx: &Apply<'_>, owner: &Owner) -> bool {
    let revocations = &cx.data.revocations;
    let Some(user) = owner.user().filter(|_| !revocations.is_empty()) else { return false };
    let revocation = revocations.get(user).or_else(|| revocations.get(&*super::lifecycle::revocation_key(user)));
    revocation.is_some_and(|(before, _)| owner.login < *before)
}

pub(crate) fn holder<'a>(cx: &'a Apply<'_>, client_id: &str) -> Option<&'a Session> {
    cx.data.sessions.get(cx.index.clients.get(client_id)?)
}

/// Frees the Client Identifier, and returns the session to resume. A refusal leaves the holder connected.
fn take_over(cx: &mut Apply<'_>, attach: &Attach, role: Role) -> Result<Option<SessionId>, Refusal> {
    if let Some(&id) = cx.index.clients.get(&attach.client_id) {
        userids::end_if_logged_out(cx, id);
        lose_if_departed(cx, id);
        check_deadlines(cx, id);
    }
    let Some(holder) = holder(cx, &attach.client_id) else {
        make_room(cx, attach)?;
        return admit_session(cx, attach, role).map(|()| None);
    };
    let may_resume = match attach.claim.filter(|(epoch, _)| *epoch == holder.attach_epoch) {
        None => return Err(Refusal::Conflict),
        Some((_, Claim::Refuse)) => return Err(Refusal::NotOwner),
        Some((_, claim)) => claim == Claim::Resume && !attach.clean_start && holder.expiry_secs > 0,
    };
    let has_just_moved = holder.node != cx.out.origin.node && cx.now < after(holder.since, STALE_ROUTE_SECS);
    let (id, is_rerouted) = (holder.id, holder.link.is_some() || has_just_moved);
    let replaces_clean_session = !holder.is_persistent;
    if holder.owner.user() != attach.owner.user() {
        make_room(cx, attach)?;
    }
    if replaces_clean_session {
        admit_session(cx, attach, role)?;
    }
    close(cx, id, CloseReason::TakenOver);
    cx.out.rerouted.extend(is_rerouted.then_some(id));
    if may_resume {
        check_deadlines(cx, id);
    } else {
        end(cx, id, EndReason::Replaced, true);
    }
    Ok(may_resume.then_some(id))
}

/// Makes room for one more session of the user on this node, and in the cluster, which holds that many for each
/// node. A session can therefore always be resumed on another node.
fn make_room(cx: &mut Apply<'_>, attach: &Attach) -> Result<(), Refusal> {
    let Some(user) = attach.owner.user().filter(|_| attach.sessions_max > 0) else { return Ok(()) };
    let (max, node) = (attach.sessions_max as usize, cx.out.origin.node);
    let here = cx.index.sessions_of(cx.data, user).filter(|session| session.node == node);
    evict(cx, here.map(|session| session.id).collect(), max)?;
    let all = cx.index.sessions_of(cx.data, user).map(|session| session.id).collect();
    evict(cx, all, max.saturating_mul(cx.data.members.len()))
}

/// Ends sessions until fewer than `max` of these are left. Expired sessions go first, and then the empty ones that have
/// been offline longest.
fn evict(cx: &mut Apply<'_>, counted: Vec<SessionId>, max: usize) -> Result<(), Refusal> {
    let excess = (counted.len() + 1).saturating_sub(max);
    if excess == 0 {
        return Ok(());
    }
    let rank = |id| {
        let session = cx.data.sessions.get(&id).filter(|session| session.link.is_none())?;
        // The last member of a group that is not lasting holds the group's messages.
        let shares = session.shares.iter().filter_map(|id| cx.data.shares.get(id));
        let shares = shares.filter(|share| !share.is_lasting());
        let shared: usize =
            shares.filter(|share| share.members.len() <= excess).map(|share| share.backlog.items().len()).sum();
        let is_empty = session.queued() + session.in_flight().len() + session.inbound.len() + shared == 0
            && cx.data.streams.unread_lanes(session).is_empty()
            && cx.data.replays.barrier(id).is_none();
        let is_live = session.expires_at() > cx.now;
        (is_empty || !is_live).then_some((is_live, session.since, id))
    };
    let mut idle: Vec<_> = counted.into_iter().filter_map(rank).collect();
    idle.sort_unstable();
    for &(is_live, _, id) in idle.get(..excess).ok_or(Refusal::TooManySessions)? {
        end(cx, id, if is_live { EndReason::Evicted } else { EndReason::Expired }, true);
    }
    Ok(())
}

pub(crate) fn current<'a>(cx: &'a Apply<'_>, handle: Handle) -> Option<&'a Session> {
    cx.data.sessions.get(&handle.session).filter(|session| session.epoch == handle.epoch)
}
