//! Sends a session's window to its client, and collects the client's acknowledgements.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU16;

use super::{Connection, Node};
use crate::stream::next_in;
use crate::{Ack, ConnectionId, Decline, Delivery, Operation, PayloadId, QoS, QueueFlow, Request, Session, State};

const WIDENING: NonZeroU16 = NonZeroU16::new(4).unwrap();

/// A packet to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outbound {
    /// PUBLISH. If the driver discards it as expired or too large, it calls [`Node::declined`].
    Publish {
        /// The message.
        delivery: Delivery,
        /// `None` at QoS 0.
        packet_id: Option<NonZeroU16>,
        /// An earlier connection may have sent it. At QoS 2 it must then be sent even if it has expired.
        dup: bool,
    },
    /// PUBREL.
    Release(NonZeroU16),
}

/// A connection's progress through its window, by position.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) unsent: u64,
    /// The last proposed `Bind`.
    binding: u64,
    /// The last proposed `Widen`.
    widening: Option<NonZeroU16>,
    /// Exchanges that need a PUBREL once their PUBREC is committed.
    releases: BTreeSet<u64>,
    acks: BTreeMap<u64, Ack>,
    declined: Vec<(u64, Decline)>,
    /// What has not been proposed about named queues.
    pub(super) flow: Option<Box<QueueFlow>>,
}

impl Progress {
    /// MQTT-4.4.0-1
    pub(super) fn resume(session: &Session) -> Self {
        let received = session.window.slots().iter().filter(|slot| slot.is_received);
        Self { releases: received.map(|slot| slot.position).collect(), ..Self::default() }
    }
}

impl Node {
    /// The next packet. `has_quota` says whether Receive Maximum allows another QoS 1 or 2 PUBLISH.
    ///
    /// Call it after [`Event::Ready`](super::Event::Ready), and when the socket or the quota has room again.
    pub fn poll_send(&mut self, state: &State, id: ConnectionId, has_quota: bool) -> Option<Outbound> {
        let connection = self.connections.get_mut(&id).filter(|connection| connection.is_accepted)?;
        let session = state.data.attached(connection.handle, (self.process, id))?;
        let progress = &mut connection.progress;
        let (window, link) = (&session.window, session.link.as_ref()?);
        while let Some(slot) = progress.releases.first().map(|position| window.get(*position))
            && slot.is_none_or(|slot| slot.is_received)
        {
            progress.releases.pop_first();
            if let Some(slot) = slot {
                return Some(Outbound::Release(slot.packet_id()));
            }
        }
        let mut slot = window.first_from(progress.unsent)?;
        // The client may have acknowledged a message before this connection could send it again.
        while slot.is_received
            || progress.acks.contains_key(&slot.position)
            || progress.releases.contains(&slot.position)
        {
            progress.unsent = slot.position + 1;
            slot = window.first_from(progress.unsent)?;
        }
        let packet_id = (slot.delivery.qos != QoS::AtMostOnce).then(|| slot.packet_id());
        if packet_id.is_some() && !has_quota {
            return None;
        }
        if link.must_bind(slot) {
            if progress.binding <= slot.position {
                progress.binding = window.end();
                self.proposer.push_request(connection.session(), Request::Bind(window.end()));
            }
            return None;
        }
        progress.unsent = slot.position + 1;
        if packet_id.is_none() {
            progress.acks.insert(slot.position, Ack::Settled);
            self.unflushed.insert(id);
        }
        Some(Outbound::Publish { delivery: slot.delivery.clone(), packet_id, dup: slot.position < link.start })
    }

    /// The oldest message that the connection has yet to send, in its window or behind it.
    pub fn next_payload(&self, state: &State, id: ConnectionId) -> Option<PayloadId> {
        let connection = self.connections.get(&id)?;
        let session = state.data.attached(connection.handle, (self.process, id))?;
        if let Some(slot) = session.window.first_from(connection.progress.unsent) {
            return Some(slot.delivery.payload);
        }
        let lanes = state.data.streams.unread_lanes(session);
        let unread = next_in(&lanes, session.cursor).map(|broadcast| &broadcast.delivery);
        session.backlog.items().front().into_iter().chain(unread).map(|delivery| delivery.payload).min()
    }

    /// Quadruples a full window, up to `max`, if the connection has sent all of it.
    ///
    /// Call it when the client could take more. A stalled client thus keeps a small window, and its messages stay in
    /// the backlog, where overflow and expiry can reach them.
    pub fn widen(&mut self, state: &State, id: ConnectionId, max: NonZeroU16) {
        let Some(Connection { handle, identity, progress, .. }) = self.connections.get_mut(&id) else { return };
        let session = state.data.attached(*handle, (self.process, id));
        let Some(Session { link: Some(link), window, .. }) = session else { return };
        let is_used_up =
            window.slots().len() >= link.window.get().into() && window.first_from(progress.unsent).is_none();
        let wider = link.window.saturating_mul(WIDENING).min(max);
        if is_used_up && wider > link.window && progress.widening.replace(wider) != Some(wider) {
            self.proposer.push_request((*handle, *identity), Request::Widen(wider));
        }
    }

    /// PUBREC. Returns whether the exchange exists; if so, [`Node::poll_send`] yields PUBREL after the commit.
    pub fn received(&mut self, state: &State, id: ConnectionId, packet_id: NonZeroU16) -> bool {
        self.acknowledge(state, id, packet_id, QoS::ExactlyOnce, Ack::Received).is_some()
    }

    /// Ends an exchange of this QoS, and returns its message if it exists. See [`Ack::Settled`].
    pub fn settled(&mut self, state: &State, id: ConnectionId, packet_id: NonZeroU16, qos: QoS) -> Option<Delivery> {
        self.acknowledge(state, id, packet_id, qos, Ack::Settled)
    }

    /// Ends an exchange without the client's acknowledgement, and returns its message if it exists.
    pub fn declined(
        &mut self,
        state: &State,
        id: ConnectionId,
        packet_id: NonZeroU16,
        qos: QoS,
        decline: Decline,
    ) -> Option<Delivery> {
        let delivery = self.settled(state, id, packet_id, qos)?;
        let connection = self.connections.get_mut(&id)?;
        let session = state.data.attached(connection.handle, (self.process, id))?;
        let position = session.window.find(packet_id)?.position;
        // A resumed exchange that this connection has yet to send needs its entry in `acks`, or it would be sent.
        if state.data.has_version_4() && position < connection.progress.unsent {
            connection.progress.acks.remove(&position);
            connection.progress.declined.push((position, decline));
        }
        Some(delivery)
    }

    fn acknowledge(
        &mut self,
        state: &State,
        id: ConnectionId,
        packet_id: NonZeroU16,
        qos: QoS,
        ack: Ack,
    ) -> Option<Delivery> {
        let connection = self.connections.get_mut(&id).filter(|connection| connection.is_accepted)?;
        let session = state.data.attached(connection.handle, (self.process, id))?;
        let progress = &mut connection.progress;
        let unsent = progress.unsent.max(session.link.as_ref()?.start);
        let slot = session.window.find(packet_id).filter(|slot| slot.delivery.qos == qos && slot.position < unsent)?;
        progress.acks.entry(slot.position).and_modify(|known| *known = ack.max(*known)).or_insert(ack);
        match ack {
            Ack::Received => progress.releases.insert(slot.position),
            Ack::Settled => progress.releases.remove(&slot.position),
        };
        self.unflushed.insert(id);
        let group = slot.delivery.source().and_then(|source| state.data.shares.get(&source.share));
        self.has_urgent_acks |= group.is_some_and(|group| !group.backlog.items().is_empty());
        Some(slot.delivery.clone())
    }

    /// Flushes all connections or none, so that none starves.
    pub(super) fn flush_all(&mut self) {
        if self.proposer.has_room_for_acks() {
            while let Some(&id) = self.unflushed.first() {
                self.flush(id);
            }
        }
    }

    pub(super) fn flush(&mut self, id: ConnectionId) {
        if self.unflushed.remove(&id)
            && let Some(connection) = self.connections.get_mut(&id)
        {
            if let Some(flow) = connection.progress.flow.take() {
                return self.proposer.push_for(connection.session(), |handle| flow.into_operation(handle));
            }
            let declined = std::mem::take(&mut connection.progress.declined);
            if !declined.is_empty() {
                self.proposer.push_for(connection.session(), |handle| Operation::Decline(handle, declined));
            }
            let acks = std::mem::take(&mut connection.progress.acks).into_iter().collect();
            self.proposer.push_request(connection.session(), Request::Acknowledge(acks));
        }
    }
}
