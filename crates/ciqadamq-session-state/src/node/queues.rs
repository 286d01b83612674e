//! A connection's use of named queues. It reads its window by position, and needs no Packet Identifiers.

use ciqadamq_core::{ConsumerRank, DeathReason, ExchangeName, ExchangeRequest, QueueRequest, Settlement};

use super::Connection;
use super::proposer::Purpose;
use super::turns::{Place, Sender};
use crate::wire::Encoded;
use crate::{
    ConnectionId, Delivery, ExchangeCommand, Handle, Identities, LATEST_VERSION, Management, Node, ProposeError,
    QueueCommand, QueueFlow, SessionIdentity, ShareId, State, TopologyChange,
};

impl Node {
    /// Proposes a request after the connection's settlements, and returns its sequence number. Needs version 3.
    pub fn request_queue(&mut self, id: ConnectionId, name: &str, request: QueueRequest) -> Result<u64, ProposeError> {
        self.flush(id);
        let command = |handle| QueueCommand { session: Some(handle), name: name.into(), request };
        self.operate(id, None, |handle| Management::new(TopologyChange::Queue(command(handle))).encode(LATEST_VERSION))
    }

    /// [`Self::request_queue`] for a queue whose creator has this name, and is disabled or deleted. Needs version 6.
    pub fn adopt_queue(
        &mut self,
        id: ConnectionId,
        name: &str,
        request: QueueRequest,
        retired_creator: &str,
    ) -> Result<u64, ProposeError> {
        self.flush(id);
        self.operate(id, None, |handle| {
            let change = TopologyChange::Queue(QueueCommand { session: Some(handle), name: name.into(), request });
            let retired_creator = Some(retired_creator.into());
            Management { change, author: None, retired_creator }.encode(LATEST_VERSION)
        })
    }

    /// Proposes a change after the connection's settlements, and returns its sequence number. Needs version 4.
    pub fn request_exchange(
        &mut self,
        id: ConnectionId,
        name: ExchangeName,
        request: ExchangeRequest,
    ) -> Result<u64, ProposeError> {
        self.flush(id);
        let command = |handle| ExchangeCommand { session: Some(handle), name, request };
        self.operate(id, None, |handle| {
            Management::new(TopologyChange::Exchange(command(handle))).encode(LATEST_VERSION)
        })
    }

    /// The next message in the window, its position, and the queue or group that it came from.
    pub fn poll_assigned(&mut self, state: &State, id: ConnectionId) -> Option<(u64, Option<ShareId>, Delivery)> {
        let connection = self.connections.get_mut(&id).filter(|connection| connection.is_accepted)?;
        let session = state.data.attached(connection.handle, (self.process, id))?;
        let mut progress = connection.outbox.progress();
        let slot = session.window.first_from(progress.unsent)?;
        progress.unsent = slot.position + 1;
        Some((slot.position, slot.delivery.source().map(|source| source.share), slot.delivery.clone()))
    }

    /// Removes the messages at these window positions, or returns them to their queues. Needs version 3.
    pub fn settle(&mut self, id: ConnectionId, positions: &[u64], settlement: Settlement) {
        if settlement == Settlement::Remove {
            self.change_flow(id, |flow| flow.basic.removed.extend(positions));
        } else {
            let returned = positions.iter().map(|position| (*position, settlement == Settlement::Requeue));
            self.change_flow(id, |flow| flow.basic.returned.extend(returned));
            self.has_urgent_acks = true;
        }
    }

    /// Gives up the messages at these window positions, so that their queues dead-letter or discard them. Needs version
    /// 3.
    pub fn give_up(&mut self, state: &State, id: ConnectionId, positions: &[u64], reason: DeathReason) {
        if !state.data.rules.proposes_rejections {
            return self.settle(id, positions, Settlement::Remove);
        }
        self.change_flow(id, |flow| flow.given_up.extend(positions.iter().map(|position| (*position, reason))));
        self.has_urgent_acks = true;
    }

    /// Says which consumers the connection's credit is for. Before version 4 this does nothing.
    pub fn set_rank(&mut self, state: &State, id: ConnectionId, queue: ShareId, rank: ConsumerRank) {
        if state.data.rules.ranks_consumers {
            self.change_flow(id, |flow| flow.ranks.extend([(queue, rank)]));
            self.has_urgent_acks = true;
        }
    }

    /// Lets a queue assign messages until it has assigned this many to the connection in all. Needs version 3.
    pub fn set_credit(&mut self, state: &State, id: ConnectionId, queue: ShareId, limit: u64) {
        let Some(session) = self.connections.get(&id).map(|connection| connection.handle.session) else { return };
        self.change_flow(id, |flow| flow.basic.limits.extend([(queue, limit)]));
        let member = state.data.queue(queue).and_then(|queue| queue.members.get(&session));
        // The new credit can wait for a batch while half of it is in force already.
        self.has_urgent_acks |= member.is_some_and(|member| {
            2 * member.limit.saturating_sub(member.assigned) < limit.saturating_sub(member.assigned)
        });
    }

    fn change_flow(&mut self, id: ConnectionId, change: impl FnOnce(&mut QueueFlow)) {
        if let Some(Connection { outbox, .. }) = self.connections.get(&id) {
            change(outbox.unproposed(&mut outbox.progress()).flow.get_or_insert_default());
        }
    }

    pub(crate) fn operate<P: Into<Encoded>>(
        &mut self,
        id: ConnectionId,
        addressee: Option<SessionIdentity>,
        proposal: impl FnOnce(Handle) -> P,
    ) -> Result<u64, ProposeError> {
        let connection = self.connections.get(&id).filter(|connection| connection.is_accepted);
        let (handle, identity) = connection.ok_or(ProposeError::NotAttached)?.session();
        let place = Place::Turn(Sender::Session(identity));
        self.check_room()?;
        let identities = Identities { session: Some(identity), addressee };
        Ok(self.proposer.push(place, proposal(handle).into(), identities, Purpose::Request(id)))
    }
}
