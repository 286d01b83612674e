//! Proposes what the connections' outboxes have collected, and offers their calls to a driver that holds the node.

use std::num::NonZeroU16;
use std::sync::PoisonError;

use super::outbox::Unproposed;
use crate::{ConnectionId, Decline, Delivery, Nack, Node, Outbound, Outbox, OutboxGuard, QoS, Request, State, Urgency};

impl Node {
    /// The outbox of a connection that has its session.
    pub fn outbox(&self, id: ConnectionId) -> Option<Outbox> {
        self.connections.get(&id).map(|connection| connection.outbox.clone())
    }

    /// See [`OutboxGuard::poll_send`].
    pub fn poll_send(&mut self, state: &State, id: ConnectionId, has_quota: bool) -> Option<Outbound> {
        self.with_outbox(state, id, |outbox| outbox.poll_send(has_quota))?
    }

    /// See [`OutboxGuard::widen`].
    pub fn widen(&mut self, state: &State, id: ConnectionId, max: NonZeroU16) {
        self.with_outbox(state, id, |outbox| outbox.widen(max));
    }

    /// See [`OutboxGuard::received`].
    pub fn received(&mut self, state: &State, id: ConnectionId, packet_id: NonZeroU16) -> bool {
        self.with_outbox(state, id, |outbox| outbox.received(packet_id)) == Some(true)
    }

    /// See [`OutboxGuard::settled`].
    pub fn settled(&mut self, state: &State, id: ConnectionId, packet_id: NonZeroU16, qos: QoS) -> Option<Delivery> {
        self.with_outbox(state, id, |outbox| outbox.settled(packet_id, qos))?
    }

    /// See [`OutboxGuard::declined`].
    pub fn declined(
        &mut self,
        state: &State,
        id: ConnectionId,
        packet_id: NonZeroU16,
        qos: QoS,
        decline: Decline,
    ) -> Option<Delivery> {
        self.with_outbox(state, id, |outbox| outbox.declined(packet_id, qos, decline))?
    }

    /// See [`OutboxGuard::nacked`].
    pub fn nacked(
        &mut self,
        state: &State,
        id: ConnectionId,
        packet_id: NonZeroU16,
        qos: QoS,
        nack: Nack,
    ) -> Option<Delivery> {
        self.with_outbox(state, id, |outbox| outbox.nacked(packet_id, qos, nack))?
    }

    /// Proposes the acknowledgements of all connections or of none, so that no connection starves.
    pub(super) fn flush_all(&mut self) {
        if self.proposer.has_room_for_acks() {
            self.deferred_lanes.clear();
            let unflushed = self.unflushed.get_mut().unwrap_or_else(PoisonError::into_inner);
            let mut ids: Vec<_> = unflushed.try_iter().collect();
            ids.sort_unstable();
            ids.into_iter().for_each(|id| self.flush(id));
        }
    }

    pub(super) fn flush(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(&id) else { return };
        let Some(Unproposed { requests, acks, declined, flow }) = connection.outbox.progress().unproposed.take() else {
            return;
        };
        let session = connection.session();
        requests.into_iter().for_each(|request| self.proposer.push_request(session, request));
        if let Some(flow) = flow {
            self.proposer.push_for(session, |handle| flow.encode(handle));
        }
        if !declined.is_empty() {
            self.proposer.push_for(session, |handle| Nack::encode(handle, declined));
        }
        if !acks.is_empty() {
            self.proposer.push_request(session, Request::Acknowledge(acks.into_list()));
        }
    }

    /// Proposes the call's requests at once. Its acknowledgements wait for the next batch.
    fn with_outbox<T>(
        &mut self,
        state: &State,
        id: ConnectionId,
        call: impl FnOnce(&mut OutboxGuard<'_>) -> T,
    ) -> Option<T> {
        let connection = self.connections.get(&id)?;
        let mut guard = connection.outbox.lock(state)?;
        let result = call(&mut guard);
        let is_urgent = guard.urgency() == Some(Urgency::Now);
        drop(guard);
        if is_urgent && let Some(Unproposed { requests, .. }) = &mut connection.outbox.progress().unproposed {
            self.has_urgent_acks |= requests.is_empty();
            requests.drain(..).for_each(|request| self.proposer.push_request(connection.session(), request));
        }
        Some(result)
    }
}
