//! One connection's progress through its session's window. It has a lock of its own, so connections send in parallel.

use std::collections::BTreeSet;
use std::num::NonZeroU16;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};

use super::acks::Acks;
use super::deferred::DeferredLanes;
use crate::streams::next_in;
use crate::{
    Ack, ConnectionId, Decline, Delivery, Handle, Nack, PayloadId, Process, QoS, QueueFlow, Request, Session, State,
};

const WIDENING: NonZeroU16 = NonZeroU16::new(4).unwrap();
/// A reader runs low on messages once it has finished one in this many of those in its window.
const LOW_DIVISOR: usize = 4;

/// A packet to write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outbound {
    /// PUBLISH. If the driver discards it as expired or too large, it calls [`OutboxGuard::declined`].
    Publish {
        /// The message.
        delivery: Delivery,
        /// `None` at QoS 0.
        packet_id: Option<NonZeroU16>,
        /// Whether an earlier connection may have sent the message. At QoS 2 it must then be sent even if it has
        /// expired.
        dup: bool,
    },
    /// PUBREL.
    Release(NonZeroU16),
}

/// Sends a connection's messages and takes its acknowledgements, without access to its [`crate::Node`].
#[derive(Debug, Clone)]
pub struct Outbox(Arc<Shared>);

/// An [`Outbox`] and the replica that it reads. The driver must not call the node while it holds this.
#[derive(Debug)]
pub struct OutboxGuard<'a> {
    outbox: &'a Outbox,
    progress: MutexGuard<'a, Progress>,
    state: &'a State,
    session: &'a Session,
    urgency: Option<Urgency>,
}

/// When the driver should poll the node for what an [`OutboxGuard`] has collected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Urgency {
    /// The proposal can wait for other proposals.
    Soon,
    /// Messages wait for the proposal's commit.
    Now,
}

#[derive(Debug)]
struct Shared {
    connection: (Process, ConnectionId),
    handle: Handle,
    progress: Mutex<Progress>,
    /// Tells the node that there is something to propose.
    unflushed: mpsc::Sender<ConnectionId>,
    deferred_lanes: DeferredLanes,
}

/// A connection's progress, in window positions.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The node has accepted the connection, and has not closed it.
    pub(super) is_open: bool,
    pub(super) unsent: u64,
    /// The last requested `Bind`.
    binding: u64,
    /// The last requested `Widen`.
    widening: Option<NonZeroU16>,
    /// Exchanges that need a PUBREL once their PUBREC is committed.
    releases: BTreeSet<u64>,
    /// `Some` once the node has been told that there is something to propose.
    pub(super) unproposed: Option<Unproposed>,
}

/// The requests and acknowledgements of a connection that the node has yet to propose.
#[derive(Debug, Default)]
pub(super) struct Unproposed {
    pub(super) requests: Vec<Request>,
    pub(super) acks: Acks,
    pub(super) declined: Vec<(u64, Nack)>,
    /// The settlements and the credit for named queues.
    pub(super) flow: Option<Box<QueueFlow>>,
}

impl Outbox {
    pub(super) fn new(
        connection: (Process, ConnectionId),
        handle: Handle,
        unflushed: mpsc::Sender<ConnectionId>,
        deferred_lanes: DeferredLanes,
    ) -> Self {
        Self(Arc::new(Shared { connection, handle, progress: Mutex::default(), unflushed, deferred_lanes }))
    }

    /// `None` once the connection has lost its session.
    pub fn lock<'a>(&'a self, state: &'a State) -> Option<OutboxGuard<'a>> {
        self.lock_at_any_stage(state).filter(|guard| guard.progress.is_open)
    }

    pub(super) fn lock_at_any_stage<'a>(&'a self, state: &'a State) -> Option<OutboxGuard<'a>> {
        let session = state.data.attached(self.0.handle, self.0.connection)?;
        Some(OutboxGuard { outbox: self, progress: self.progress(), state, session, urgency: None })
    }

    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.0.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Begins with the PUBRELs that an earlier connection has left (MQTT-4.4.0-1).
    pub(super) fn open(&self, session: &Session) {
        let received = session.window.slots().iter().filter(|slot| slot.is_received);
        let releases = received.map(|slot| slot.position).collect();
        *self.progress() = Progress { is_open: true, releases, ..Progress::default() };
    }

    /// The collection that the node proposes with its next batch. The first call after a batch notifies the node.
    pub(super) fn unproposed<'a>(&self, progress: &'a mut Progress) -> &'a mut Unproposed {
        progress.unproposed.get_or_insert_with(|| {
            // The send fails only if the node is gone, and nothing can be proposed then.
            self.0.unflushed.send(self.0.connection.1).ok();
            Unproposed::default()
        })
    }
}

impl OutboxGuard<'_> {
    /// `None` if the calls so far have left nothing new to propose.
    pub fn urgency(&self) -> Option<Urgency> {
        self.urgency
    }

    /// The next packet. `has_quota` says whether Receive Maximum allows another QoS 1 or 2 PUBLISH.
    ///
    /// Call it after [`crate::Event::Ready`], and when the socket or the quota has room again.
    pub fn poll_send(&mut self, has_quota: bool) -> Option<Outbound> {
        self.poll_send_if(has_quota, |_| true)
    }

    /// Like [`Self::poll_send`], but a PUBLISH that has quota also waits unless `may_send` accepts its message.
    pub(crate) fn poll_send_if(
        &mut self,
        has_quota: bool,
        may_send: impl FnOnce(&Delivery) -> bool,
    ) -> Option<Outbound> {
        let window = &self.session.window;
        let link = self.session.link.as_ref()?;
        let progress = &mut *self.progress;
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
            || progress.unproposed.as_ref().is_some_and(|unproposed| unproposed.acks.contains(slot.position))
            || progress.releases.contains(&slot.position)
        {
            progress.unsent = slot.position + 1;
            slot = window.first_from(progress.unsent)?;
        }
        let packet_id = (slot.delivery.qos != QoS::AtMostOnce).then(|| slot.packet_id());
        if packet_id.is_some() && !has_quota || !may_send(&slot.delivery) {
            return None;
        }
        if link.must_bind(slot) {
            if progress.binding <= slot.position {
                progress.binding = window.end();
                self.unproposed(Urgency::Now).requests.push(Request::Bind(window.end()));
            }
            return None;
        }
        progress.unsent = slot.position + 1;
        if packet_id.is_none() {
            self.unproposed(Urgency::Soon).acks.add(slot.position, Ack::Settled);
        }
        Some(Outbound::Publish { delivery: slot.delivery.clone(), packet_id, dup: slot.position < link.start })
    }

    /// Whether the session was restored from a backup. Its client may then hold any Packet Identifier for a QoS 2 message that
    /// it got after the backup, and would discard a new message with that identifier as a repeat. The driver must release
    /// the identifier before it first sends a QoS 2 message.
    pub fn may_hold_unknown_ids(&self) -> bool {
        self.session.window.is_restored()
    }

    /// The oldest message that the connection has yet to send, in its window or behind it.
    pub fn next_payload(&self) -> Option<PayloadId> {
        let session = self.session;
        if let Some(slot) = session.window.first_from(self.progress.unsent) {
            return Some(slot.delivery.payload);
        }
        let lanes = self.state.data.streams.unread_lanes(session);
        let unread = next_in(&lanes, session.cursor).map(|broadcast| &broadcast.delivery);
        let waiting = session.backlog.items().front().into_iter().chain(unread).map(|delivery| delivery.payload);
        waiting.chain(self.state.data.replays.barrier(session.id)).min()
    }

    /// Quadruples a full window, up to `max`, if the connection has sent all of it.
    ///
    /// Call it when the client could take more. A stalled client thus keeps a small window, and its messages stay in
    /// the backlog, where overflow and expiry can reach them.
    pub fn widen(&mut self, max: NonZeroU16) {
        let Session { link: Some(link), window, .. } = self.session else { return };
        let is_used_up =
            window.slots().len() >= link.window.get().into() && window.first_from(self.progress.unsent).is_none();
        let wider = link.window.saturating_mul(WIDENING).min(max);
        if is_used_up && wider > link.window && self.progress.widening.replace(wider) != Some(wider) {
            self.unproposed(Urgency::Now).requests.push(Request::Widen(wider));
        }
    }

    /// PUBREC. Returns whether the exchange exists; if so, [`Self::poll_send`] yields PUBREL after the commit.
    pub fn received(&mut self, packet_id: NonZeroU16) -> bool {
        self.acknowledge(packet_id, QoS::ExactlyOnce, Ack::Received).is_some()
    }

    /// Ends an exchange of this QoS, and returns its message if it exists. See [`Ack::Settled`].
    pub fn settled(&mut self, packet_id: NonZeroU16, qos: QoS) -> Option<Delivery> {
        self.acknowledge(packet_id, qos, Ack::Settled)
    }

    /// [`Self::nacked`] without a failure.
    pub(crate) fn declined(&mut self, packet_id: NonZeroU16, qos: QoS, decline: Decline) -> Option<Delivery> {
        self.nacked(packet_id, qos, decline.into())
    }

    /// Ends an exchange without the client's acknowledgement, and returns its message if it exists.
    ///
    /// [`Nack::Fail`] discards a message that has no [`Delivery::work_id`].
    pub fn nacked(&mut self, packet_id: NonZeroU16, qos: QoS, decline: Nack) -> Option<Delivery> {
        let delivery = self.settled(packet_id, qos)?;
        let position = self.session.window.find(packet_id)?.position;
        if self.state.data.rules.proposes_reports {
            let is_sent = position < self.progress.unsent;
            let is_final = matches!(decline, Nack::Fail(_)) && delivery.job().is_none();
            let decline = if is_final { Nack::Discard } else { decline };
            let unproposed = self.unproposed(Urgency::Soon);
            // A resumed exchange that this connection has yet to send needs its entry in `acks`, or it would be sent.
            // The `Decline` is proposed first, so that entry then has no effect.
            if is_sent {
                unproposed.acks.remove(position);
            }
            unproposed.declined.push((position, decline));
        }
        Some(delivery)
    }

    fn acknowledge(&mut self, packet_id: NonZeroU16, qos: QoS, ack: Ack) -> Option<Delivery> {
        let session = self.session;
        let unsent = self.progress.unsent.max(session.link.as_ref()?.start);
        let slot = session.window.find(packet_id).filter(|slot| slot.delivery.qos == qos && slot.position < unsent)?;
        match ack {
            Ack::Received => self.progress.releases.insert(slot.position),
            Ack::Settled => self.progress.releases.remove(&slot.position),
        };
        let is_awaited = self.is_awaited(&slot.delivery);
        self.unproposed(if is_awaited { Urgency::Now } else { Urgency::Soon }).acks.add(slot.position, ack);
        if !is_awaited && let Some((source, job)) = slot.delivery.source().zip(slot.delivery.job()) {
            self.outbox.0.deferred_lanes.insert(source.share, job.lane);
        }
        Some(slot.delivery.clone())
    }

    /// Whether another message of its group waits for the commit of this one's acknowledgement.
    fn is_awaited(&self, delivery: &Delivery) -> bool {
        let group = delivery.source().and_then(|source| self.state.data.shares.get(&source.share));
        let Some(group) = group.filter(|group| !group.backlog.items().is_empty()) else { return false };
        // Any other group has a backlog only while its members have no room.
        let Some((work, job)) = group.work.as_ref().zip(delivery.job()) else { return true };
        let earlier = self.progress.unproposed.as_ref().map_or(0, |all| all.acks.len() + all.declined.len());
        let runs_low = (earlier + 1) * LOW_DIVISOR >= self.session.window.slots().len();
        work.scheduler.awaits_end_in(job.lane, runs_low)
    }

    fn unproposed(&mut self, urgency: Urgency) -> &mut Unproposed {
        self.urgency = self.urgency.max(Some(urgency));
        self.outbox.unproposed(&mut self.progress)
    }
}
