//! Sends the mailbox and the session's window in the log to the client, and handles the client's acknowledgements.

use std::num::NonZeroU16;
use std::sync::atomic::Ordering;

use ciqadamq_codec::to_qos;
use ciqadamq_core::FailureReason;
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_protocol::{Batch, Millis};
use ciqadamq_session_state::{self as state, Feature, Nack, PACKET_IDS, PayloadId};
use rmqtt::types::{HashMap, QoS};
use tracing::error;

use super::large::{Large, Origin, is_private};
use super::send::{Clock, Source};
use super::{Client, Flow};
use crate::base::failure::Failure;
use crate::base::mailbox::State;
use crate::base::mailbox::queue::{BATCH, Outbound, Queue, Window};
use crate::base::mailbox::retained::Cursor;
use crate::base::message::{Delivery, DropCause};
use crate::replica::content::{Bookmarked, Stored, with_payload};

/// The most queued bytes that are encoded for one write. A slow link gets fewer.
const BATCH_BYTES: usize = 128 * 1024;
/// The usual bytes of a PUBLISH apart from its topic and payload.
const PUBLISH_OVERHEAD: usize = 16;
/// The empty table of messages in flight keeps its memory if its capacity is at most this.
const IDLE_CAPACITY: usize = 3;
/// The window may exceed Receive Maximum by this much, which hides the commit time of acknowledgements.
const WINDOW_SLACK: u16 = 1024;
/// The largest window. It is well below the number of Packet Identifiers, so that none is reused before the end of its
/// exchange is on disk.
const WINDOW_MAX: NonZeroU16 = NonZeroU16::new(32_768).unwrap();

/// The connection's progress with the messages in the log.
#[derive(Default)]
pub(super) struct Logged {
    /// The oldest message that waits in the log. Newer direct messages wait behind it.
    next: Option<PayloadId>,
    /// Whether to ask the log again, although the log has sent no signal.
    pub(super) is_due: bool,
    /// The messages that this connection has sent, and whether the client has sent PUBREC. The log has their content.
    pub(super) in_flight: HashMap<NonZeroU16, bool>,
}

/// What the mailbox has for the next batch.
enum Taken {
    Batch(Vec<Outbound>),
    Cursor(Box<Cursor>),
    /// The log must be asked too.
    Nothing,
}

enum Next {
    Direct(Outbound),
    /// A message from the log, with its Packet Identifier and DUP flag.
    Logged(Option<NonZeroU16>, bool),
}

/// A QoS 1 or 2 exchange that has ended.
struct Settled {
    /// Whether the client had sent PUBREC. `None` if this connection has not sent the message.
    was_received: Option<bool>,
    /// The message. `None` if no hook needs it, or if the exchange is unknown.
    message: Option<Acknowledged>,
}

enum Acknowledged {
    Direct(Box<Delivery>),
    Logged(Stored),
}

/// The bytes that a batch may still take.
#[derive(Clone, Copy)]
struct Budget {
    /// Counted by the size that messages have in their queue.
    queued: usize,
    /// Counted by the approximate size of messages on the wire.
    encoded: usize,
}

impl Budget {
    fn bytes(&self) -> usize {
        self.queued.min(self.encoded)
    }

    fn is_spent(&self) -> bool {
        self.bytes() == 0
    }

    fn spend(&mut self, queued: u32, encoded: usize) {
        self.queued = self.queued.saturating_sub(queued as usize);
        self.encoded = self.encoded.saturating_sub(encoded);
    }

    fn spend_direct(&mut self, delivery: &Delivery) {
        self.spend(delivery.size, approximate_len(delivery));
    }
}

impl Logged {
    /// Notes that the connection may have room again for a message that waits in the log.
    pub(super) fn resume(&mut self) {
        self.is_due |= self.next.is_some();
    }

    fn can_send_direct(&self, queue: &Queue, window: Window) -> bool {
        self.is_behind(queue) && queue.can_pop(window) || queue.can_read_cursor(window)
    }

    /// Whether the first direct message is older than all that waits in the log.
    fn is_behind(&self, queue: &Queue) -> bool {
        queue.front().is_some_and(|direct| self.next.is_none_or(|next| direct.follows < next.0))
    }
}

impl Client {
    /// Whether [`Self::send_queued`] has work to do.
    pub(super) fn can_send(&self, mailbox: &State) -> bool {
        // Most polls find the queue empty, and need no window.
        let has_direct = || mailbox.queue.has_waiting() && self.logged.can_send_direct(&mailbox.queue, self.window());
        mailbox.is_signalled || self.large.is_none() && (self.logged.is_due || has_direct())
    }

    /// The batch for [`crate::delivery::early`]. `None` if an older message waits outside the mailbox, or if each message
    /// needs a hook or a check.
    pub(super) fn empty_batch(&self) -> Option<Batch> {
        let has_older = self.large.is_some() || self.logged.is_due || self.logged.next.is_some();
        let unused = self.broker.unused_hooks();
        let has_hooks = !(unused.delivery && unused.undelivered);
        if has_older || has_hooks || self.session.may_hold_forbidden.load(Ordering::Acquire) {
            return None;
        }
        self.socket.mqtt.batch()
    }

    pub(super) fn window(&self) -> Window {
        let quota = if self.pacer.room() > 0 { self.socket.mqtt.send_quota() } else { 0 };
        let unused = self.broker.unused_hooks();
        Window {
            quota,
            bytes_max: self.broker.env().queue_bytes_max(),
            keeps_sent: !(unused.delivery && unused.undelivered),
        }
    }

    /// Encodes the next batch of messages, and the large one that ends it.
    pub(super) async fn send_queued(&mut self) -> Flow {
        if self.large.is_none() {
            self.send_batch().await?;
        }
        if let Some(large) = self.large.take() {
            Box::pin(self.send_large(large)).await?;
        }
        self.session.mailbox.set_logged_in_flight(self.logged.in_flight.len());
        Ok(())
    }

    async fn send_batch(&mut self) -> Flow {
        let began = self.socket.now();
        let (window, budget) = (self.window(), self.budget(began));
        let batch = match self.take_direct(window, budget) {
            Taken::Batch(batch) => batch,
            Taken::Cursor(cursor) => return Box::pin(self.read_retained(*cursor, window, budget.bytes())).await,
            Taken::Nothing => self.take_merged(window, budget).await?,
        };
        // Sending counts less than publishing, so that one subscriber keeps up with several publishers.
        self.work += batch.len() / super::FAN_OUT_DISCOUNT;
        let clock = self.read_clock();
        if batch.len() > 1 {
            let copied = batch.iter().map(|next| approximate_len(&next.delivery)).filter(|len| *len <= SMALL_BYTES);
            self.socket.mqtt.reserve_output(copied.map(|len| len + PUBLISH_OVERHEAD).sum());
        }
        for next in batch {
            self.send_or_skip(next, Source::Shared, clock, began).await;
        }
        Ok(())
    }

    /// `now` is a time of the socket's clock.
    pub(super) async fn send_or_skip(&mut self, next: Outbound, source: Source, clock: Clock, now: Millis) {
        let before = self.socket.output_bytes();
        match (self.send(&next, source, clock).await, next.packet_id) {
            (Ok(()), Some(id)) => {
                self.pacer.sent(id, self.socket.output_bytes() - before, now);
                if is_logged(id) {
                    self.logged.in_flight.insert(id, false);
                }
            }
            (Ok(()), None) => {}
            (Err(cause), _) => Box::pin(self.skip(next, *cause)).await,
        }
    }

    /// Handles a PUBACK, a PUBCOMP, or a PUBREC that refuses the message. A refused message does not count as
    /// delivered.
    pub(super) async fn on_settled(&mut self, packet_id: NonZeroU16, qos: QoS, failure_code: Option<u8>) {
        self.logged.resume();
        let Settled { was_received, message } = if is_logged(packet_id) {
            self.settle_logged(packet_id, qos, failure_code)
        } else {
            let Some(sent) = self.session.mailbox.with(|state| state.queue.settle(packet_id)) else { return };
            self.socket.wire.note_progress();
            if failure_code.is_some() {
                self.note_failure_code(None);
            }
            Settled { was_received: Some(sent.is_received), message: sent.delivery.map(Acknowledged::Direct) }
        };
        if was_received == Some(false) {
            self.pacer.acknowledged(packet_id, self.socket.last_read());
        }
        let Some(message) = message.filter(|_| !self.broker.unused_hooks().delivery) else { return };
        let (from, mut publish) = match message {
            Acknowledged::Direct(delivery) => Box::pin(with_payload(&delivery)).await,
            Acknowledged::Logged(stored) => Box::pin(self.broker.sessions().contents().for_hooks(&stored)).await,
        };
        publish.packet_id = Some(packet_id);
        self.hooks.message_acked(from, &publish).await;
    }

    /// Settles a message in the log. An earlier connection may have sent the message.
    fn settle_logged(&mut self, packet_id: NonZeroU16, qos: QoS, failure_code: Option<u8>) -> Settled {
        let replica = self.broker.replica();
        let has_hook = !self.broker.unused_hooks().delivery;
        let was_received = self.logged.in_flight.remove(&packet_id);
        let mut refused = None;
        let in_log = replica.with_outbox(&self.session.mailbox, |outbox| {
            let delivery = match failure_code.map(FailureReason::FailureCode) {
                Some(reason) => outbox?.nacked(packet_id, to_qos(qos), Nack::Fail(reason))?,
                None => outbox?.settled(packet_id, to_qos(qos))?,
            };
            refused = failure_code.filter(|_| delivery.work_id().is_none()).map(|_| delivery.clone());
            Some(has_hook.then(|| Stored::new(&replica.log, delivery)))
        });
        if let Some(refused) = &refused {
            self.note_failure_code(Some(refused));
        }
        if was_received.is_some() || in_log.is_some() {
            self.socket.wire.note_progress();
        }
        self.session.mailbox.set_logged_in_flight(self.logged.in_flight.len());
        if self.logged.in_flight.is_empty() && self.logged.in_flight.capacity() > IDLE_CAPACITY {
            self.logged.in_flight.shrink_to_fit();
        }
        Settled { was_received, message: in_log.flatten().map(Acknowledged::Logged) }
    }

    /// Handles a PUBREC. The client forgets the message once it gets PUBREL, so the log yields the PUBREL only after
    /// the PUBREC is committed.
    pub(super) fn on_received(&mut self, packet_id: NonZeroU16) {
        let mark =
            |is_received: Option<&mut bool>| is_received.map(|is_received| !std::mem::replace(is_received, true));
        let (is_new, is_known) = if is_logged(packet_id) {
            let replica = self.broker.replica();
            let is_known = replica
                .with_outbox(&self.session.mailbox, |outbox| outbox.is_some_and(|outbox| outbox.received(packet_id)));
            replica.hurry();
            // If this connection is superseded, its successor continues the exchange. A PUBREL from here would end the
            // exchange too early.
            (mark(self.logged.in_flight.get_mut(&packet_id)), is_known || self.session.mailbox.is_superseded())
        } else {
            let is_new = self
                .session
                .mailbox
                .with(|state| mark(state.queue.get_mut(packet_id).map(|sent| &mut sent.is_received)));
            (is_new, is_new.inspect(|_| self.socket.mqtt.release(packet_id)).is_some())
        };
        if is_new == Some(true) {
            self.socket.wire.note_progress();
            self.pacer.acknowledged(packet_id, self.socket.last_read());
            self.logged.resume();
        }
        if !is_known || !is_logged(packet_id) {
            self.broker.recorder().sent(&self.engine.id, || format!("PUBREL id={packet_id}"));
        }
        if !is_known {
            self.socket.mqtt.release_unknown(packet_id);
        }
    }

    fn budget(&mut self, now: Millis) -> Budget {
        let batch_bytes = self.socket.wire.batch_bytes(now);
        let encoded = match self.pacer.room() {
            // The pacer has no room, so only QoS 0 messages can be sent, and it does not limit those.
            0 => batch_bytes,
            room => batch_bytes.min(room),
        };
        Budget { queued: BATCH_BYTES, encoded }
    }

    fn take_direct(&mut self, mut window: Window, mut budget: Budget) -> Taken {
        self.session.mailbox.with(|state| {
            if let Some(cursor) = state.queue.take_cursor(window) {
                return Taken::Cursor(Box::new(cursor));
            }
            if state.is_signalled || self.logged.is_due || self.logged.next.is_some() {
                return Taken::Nothing;
            }
            let mut batch = Vec::with_capacity(state.queue.counts().0.min(BATCH));
            while !budget.is_spent()
                && state.subscribing == 0
                && let Some(next) = state.queue.pop(window)
            {
                if is_private(self.broker.env().memory(), &next.delivery) {
                    self.large = Some(Large::new(Origin::Direct(next)));
                    break;
                }
                budget.spend_direct(&next.delivery);
                window.quota -= usize::from(next.packet_id.is_some());
                batch.push(next);
            }
            Taken::Batch(batch)
        })
    }

    /// The next direct and logged messages, oldest first.
    async fn take_merged(&mut self, window: Window, budget: Budget) -> Flow<Vec<Outbound>> {
        let (order, stored) = self.merge(window, budget);
        Ok(arrange(order, self.load(&stored).await?))
    }

    /// Reads messages that are about to be written. `None` stands for one that cannot be read.
    pub(super) async fn load(&self, stored: &[Stored]) -> Flow<Vec<Option<Delivery>>> {
        let contents = self.broker.sessions().contents();
        let bytes = stored.iter().map(|stored| stored.delivery.size as usize).sum();
        self.broker.env().memory().reserve(&self.session.mailbox, bytes);
        match contents.load(stored).await {
            Ok(all) => Ok(all.into_iter().map(Some).collect()),
            Err(failure) => Box::pin(self.load_readable(stored, failure)).await,
        }
    }

    /// Reports a failed read. The message may be skipped, and the log drops it, unless the failure may be temporary or
    /// another node has a copy.
    pub(super) fn may_skip_unreadable(&self, failure: Failure) -> Flow {
        error!(client_id = &*self.engine.id.client_id, reason = %failure, "stored messages cannot be read");
        if failure.can_pass() || !self.broker.replica().log.has_only_copy() { Err(failure.into()) } else { Ok(()) }
    }

    /// Loads messages one by one after a batch has failed, and skips the unreadable ones.
    async fn load_readable(&self, stored: &[Stored], failure: Failure) -> Flow<Vec<Option<Delivery>>> {
        self.may_skip_unreadable(failure)?;
        let mut loaded = Vec::new();
        for one in stored.chunks(1) {
            match self.broker.sessions().contents().load(one).await {
                Err(failure) if failure.can_pass() => return Err(failure.into()),
                result => loaded.push(result.ok().and_then(|mut all| all.pop())),
            }
        }
        Ok(loaded)
    }

    /// Takes the next direct and logged messages, and returns their order and the logged ones. Also writes the PUBRELs
    /// that are due.
    fn merge(&mut self, mut window: Window, mut budget: Budget) -> (Vec<Next>, Vec<Stored>) {
        let has_room = self.pacer.room() > 0;
        let mut taken = 0;
        let mut order = Vec::new();
        let mut stored = Vec::new();
        let window_max = self.in_flight_max.saturating_add(WINDOW_SLACK).min(WINDOW_MAX);
        let Self { broker, session, logged, large, socket, engine, .. } = self;
        broker.replica().with_outbox(&session.mailbox, |mut outbox| {
            let may_hold_unknown_ids = outbox.as_ref().is_some_and(|outbox| outbox.may_hold_unknown_ids());
            session.mailbox.with(|mailbox| {
                mailbox.is_signalled = false;
                logged.is_due = loop {
                    logged.next = outbox.as_ref().and_then(|outbox| outbox.next_payload());
                    window.quota = if has_room { socket.mqtt.send_quota().saturating_sub(taken) } else { 0 };
                    if budget.is_spent() || large.is_some() || mailbox.subscribing > 0 {
                        break true;
                    }
                    if logged.is_behind(&mailbox.queue)
                        && let Some(next) = mailbox.queue.pop(window)
                    {
                        taken += usize::from(next.packet_id.is_some());
                        if is_private(broker.env().memory(), &next.delivery) {
                            *large = Some(Large::new(Origin::Direct(next)));
                            continue;
                        }
                        budget.spend_direct(&next.delivery);
                        order.push(Next::Direct(next));
                        continue;
                    }
                    match outbox.as_mut().and_then(|outbox| outbox.poll_send(window.quota > 0)) {
                        Some(state::Outbound::Release(packet_id)) => {
                            broker.recorder().sent(&engine.id, || format!("PUBREL id={packet_id}"));
                            socket.mqtt.release(packet_id);
                        }
                        Some(state::Outbound::Publish { delivery, packet_id, dup }) => {
                            taken += usize::from(packet_id.is_some());
                            // A repeat gets no PUBREL, because the client may hold its identifier for this very message.
                            let may_be_stale = may_hold_unknown_ids && !dup && delivery.qos == state::QoS::ExactlyOnce;
                            if let Some(packet_id) = packet_id.filter(|_| may_be_stale) {
                                broker.recorder().sent(&engine.id, || format!("PUBREL id={packet_id}"));
                                socket.mqtt.release_stale(packet_id);
                            }
                            if delivery.size as usize > SMALL_BYTES {
                                let stored = Bookmarked::new(&broker.replica().log, delivery);
                                *large = Some(Large::new(Origin::Logged(stored, packet_id, dup)));
                                continue;
                            }
                            budget.spend(delivery.size, delivery.size as usize);
                            order.push(Next::Logged(packet_id, dup));
                            stored.push(Stored::new(&broker.replica().log, delivery));
                        }
                        None => break false,
                    }
                };
            });
            let Some(outbox) = outbox else { return };
            logged.next = outbox.next_payload();
            if window.quota > 0 {
                outbox.widen(window_max);
            }
        });
        if logged.next.is_some() && window.quota > 0 && !logged.is_due {
            // Only the session's window in the log holds the next message back, so commit the acknowledgements now.
            broker.replica().hurry();
        }
        (order, stored)
    }

    /// Drops a message instead of sending it.
    async fn skip(&mut self, Outbound { delivery, packet_id, .. }: Outbound, cause: DropCause) {
        let Self { broker, session, logged, .. } = self;
        let decline = match cause {
            DropCause::Forbidden => Nack::Return,
            DropCause::TooLarge => Nack::Fail(FailureReason::TooLarge),
            DropCause::Other(_) => Nack::Discard,
        };
        let mut is_returned = false;
        let mut in_log = None;
        match packet_id {
            Some(id) if is_logged(id) => {
                let replica = broker.replica();
                in_log =
                    replica.with_outbox(&session.mailbox, |outbox| outbox?.nacked(id, to_qos(delivery.qos), decline));
                is_returned = match decline {
                    Nack::Return => delivery.is_shared && replica.has(Feature::ReturnsToGroups),
                    Nack::Fail(_) => in_log.as_ref().is_some_and(|logged| logged.work_id().is_some()),
                    _ => false,
                };
            }
            Some(id) => drop(session.mailbox.with(|state| state.queue.settle(id))),
            None => {}
        }
        logged.resume();
        if is_returned {
            broker.metrics().redelivered.inc();
        } else {
            broker.dispatcher().discard_from(&session.mailbox, vec![delivery], cause, in_log).await;
        }
    }
}

/// Puts the messages from the log in their places among the direct ones.
fn arrange(order: Vec<Next>, loaded: impl IntoIterator<Item = Option<Delivery>>) -> Vec<Outbound> {
    let mut loaded = loaded.into_iter();
    let batch = order.into_iter().filter_map(|next| match next {
        Next::Direct(outbound) => Some(outbound),
        Next::Logged(packet_id, dup) => Some(Outbound { delivery: loaded.next()??, packet_id, dup }),
    });
    batch.collect()
}

pub(super) fn is_logged(packet_id: NonZeroU16) -> bool {
    packet_id.get() <= PACKET_IDS
}

fn approximate_len(delivery: &Delivery) -> usize {
    delivery.message.publish.topic.len() + delivery.message.publish.payload.len()
}
