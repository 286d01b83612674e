//! Gives a connection its session: ownership, the session limit and takeover.

use std::num::NonZeroU16;

use super::session::{Link, Role, Standing};
use crate::apply::{Apply, Outcome};
use crate::store::{Quota, window_max};
use crate::{
    Attach, Claim, CloseReason, ConnectionId, EndReason, Epoch, Handle, Owner, Refusal, Reply, Session, SessionId,
    SessionIdentity, events, store, streams,
};

impl Apply<'_> {
    pub(crate) fn attach(
        &mut self,
        connection: ConnectionId,
        attach: &Attach,
        receive_max: Option<NonZeroU16>,
        role: Role,
    ) -> Outcome {
        let process = self.out.origin;
        if self.data.member(process).is_none_or(|member| member.is_down) {
            return Err(Refusal::NodeDown);
        }
        if self.data.is_restoring() {
            return Err(Refusal::Restoring);
        }
        if self.is_revoked(&attach.owner) {
            return Err(Refusal::Revoked);
        }
        let resumed = self.take_over(attach)?.and_then(|id| {
            if streams::lags(self, id) && self.data.sessions.get(&id).is_some_and(|session| !session.keeps_backlog) {
                // One cursor cannot skip a different number of messages in each lane.
                streams::unstream(self, id, &store::room(self, Quota::Stored));
            }
            // These losses belong to the time before this login.
            events::check_stream_loss(self, id);
            events::note_losses(self);
            self.data.sessions.remove(&id)
        });
        let (is_present, epoch) = (resumed.is_some(), Epoch(self.data.next_id()));
        let mut session = resumed.unwrap_or_else(|| Session {
            id: SessionId(epoch.0),
            client_id: attach.client_id.clone(),
            is_persistent: attach.expiry_secs > 0,
            created_at: self.now,
            ..Session::default()
        });
        self.index.remove_session(&session);
        let reader = session.reader();
        let earlier_user = session.limited_user();
        session.keeps_backlog = false;
        session.standing = Standing { role, ..Standing::default() };
        // Resuming cancels a Will whose delay has not passed (MQTT-3.1.3-9).
        self.out.unused.extend(session.will.take().map(|will| will.payload));
        session.will = attach.will.as_ref().map(|will| self.store_will(will));
        (session.epoch, session.attach_epoch, session.node) = (epoch, epoch, process.node);
        (session.owner, session.details) = (attach.owner.clone(), attach.details.clone());
        (session.expiry_secs, session.since) = (attach.expiry_secs, self.now);
        let start = session.window.end();
        let window = self.limit_window(attach.window);
        let bytes_max = if self.data.rules.limits_windows { window_max(&self.limits).bytes } else { u64::MAX };
        let window_bytes = attach.window_bytes.min(bytes_max);
        let identity = SessionIdentity::new(&attach.client_id, &attach.owner);
        session.link = Some(Box::new(Link {
            process,
            connection,
            window,
            window_bytes,
            start,
            bound: start,
            identity,
            receive_max,
        }));
        for id in session.shares.iter() {
            if let Some(share) = self.data.shares.edit().get_mut(id) {
                share.note_login(&session);
            }
        }
        self.index.add_session(&mut session);
        if session.limited_user() != earlier_user {
            self.index.accounts.remove_subscriptions(earlier_user, session.subscription_bytes());
            self.index.accounts.add_subscriptions(session.limited_user(), session.subscription_bytes());
        }
        self.out.wake(&session);
        let handle = session.handle();
        self.data.sessions.insert(session.id, session);
        streams::move_reader(self, handle.session, reader);
        self.refill(handle.session);
        if let Some(userid) = &attach.owner.userid {
            events::device_connected(self, userid);
        }
        Ok(Reply::Attached { handle, is_present })
    }

    pub(crate) fn is_revoked(&self, owner: &Owner) -> bool {
        owner.user().and_then(|user| self.data.revocations.get(user)).is_some_and(|(before, _)| owner.login < *before)
    }

    pub(crate) fn holder(&self, client_id: &str) -> Option<&Session> {
        self.data.sessions.get(self.index.clients.get(client_id)?)
    }

    /// Frees the Client Identifier, and returns the session to resume. A refusal leaves the holder connected.
    pub(crate) fn take_over(&mut self, attach: &Attach) -> Result<Option<SessionId>, Refusal> {
        if let Some(&id) = self.index.clients.get(&attach.client_id) {
            self.lose_if_departed(id);
            self.check_deadlines(id);
        }
        let Some(holder) = self.holder(&attach.client_id) else { return self.make_room(attach).map(|()| None) };
        let may_resume = match attach.claim.filter(|(epoch, _)| *epoch == holder.attach_epoch) {
            None => return Err(Refusal::Conflict),
            Some((_, Claim::Refuse)) => return Err(Refusal::NotOwner),
            Some((_, claim)) => claim == Claim::Resume && !attach.clean_start && holder.expiry_secs > 0,
        };
        let id = holder.id;
        if holder.owner.user() != attach.owner.user() {
            self.make_room(attach)?;
        }
        self.close(id, CloseReason::TakenOver);
        if may_resume {
            self.check_deadlines(id);
        } else {
            self.end(id, EndReason::Replaced, true);
        }
        Ok(may_resume.then_some(id))
    }

    /// Makes room for one more session of the user on this node, and in the cluster, which holds that many for each
    /// node. A session can therefore always be resumed on another node.
    pub(crate) fn make_room(&mut self, attach: &Attach) -> Result<(), Refusal> {
        let Some(user) = attach.owner.user().filter(|_| attach.sessions_max > 0) else { return Ok(()) };
        let (max, node) = (attach.sessions_max as usize, self.out.origin.node);
        let here = self.index.sessions_of(self.data, user).filter(|session| session.node == node);
        self.evict(here.map(|session| session.id).collect(), max)?;
        let all = self.index.sessions_of(self.data, user).map(|session| session.id).collect();
        self.evict(all, max.saturating_mul(self.data.members.len()))
    }

    /// Leaves fewer than `max` of these sessions. Expired ones go first, then the longest offline empty ones.
    pub(crate) fn evict(&mut self, counted: Vec<SessionId>, max: usize) -> Result<(), Refusal> {
        let excess = (counted.len() + 1).saturating_sub(max);
        if excess == 0 {
            return Ok(());
        }
        let rank = |id| {
            let session = self.data.sessions.get(&id).filter(|session| session.link.is_none())?;
            // The last member of a group holds the group's messages.
            let shares = session.shares.iter().filter_map(|id| self.data.shares.get(id));
            let shared: usize =
                shares.filter(|share| share.members.len() <= excess).map(|share| share.backlog.items().len()).sum();
            let is_empty = session.queued() + session.in_flight().len() + session.inbound.len() + shared == 0
                && self.data.streams.unread_lanes(session).is_empty();
            let is_live = session.expires_at() > self.now;
            (is_empty || !is_live).then_some((is_live, session.since, id))
        };
        let mut idle: Vec<_> = counted.into_iter().filter_map(rank).collect();
        idle.sort_unstable();
        for &(is_live, _, id) in idle.get(..excess).ok_or(Refusal::TooManySessions)? {
            self.end(id, if is_live { EndReason::Evicted } else { EndReason::Expired }, true);
        }
        Ok(())
    }

    pub(crate) fn current(&self, handle: Handle) -> Option<&Session> {
        self.data.sessions.get(&handle.session).filter(|session| session.epoch == handle.epoch)
    }
}
