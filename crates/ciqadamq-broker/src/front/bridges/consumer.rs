//! Takes the messages of a bridge's queue, and acknowledges them.

mod parking;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::task::Poll;

use ciqadamq_session_state::{ConnectionId, Detach, Outbound, PayloadId, QoS, State};
use rmqtt::types::{From, Publish};

use self::parking::Parking;
use super::BridgeError;
use crate::base::directives::for_recipient;
use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::base::message::{Delivery, Message};
use crate::front::bridges::queue::{WINDOW, WINDOW_BYTES};
use crate::front::broker::Broker;
use crate::replica::content::Stored;

/// This node's exclusive use of a bridge queue. Dropping it returns the unacknowledged messages to the queue, in order.
///
/// The consumer hands out at most 4,096 stored messages or 16 MiB before they are acknowledged. QoS 0 messages bypass
/// the log and have a separate limit of the same size. Beyond that limit they wait in a mailbox, which drops messages
/// when it is full, as a slow client's mailbox does.
pub struct BridgeConsumer {
    pub(super) broker: Arc<Broker>,
    pub(super) mailbox: Arc<Mailbox>,
    pub(super) connection: ConnectionId,
    /// The number of groups in which the session was last seen.
    groups: usize,
    /// QoS 0 messages that have left the mailbox, and wait for older messages in the log. The mailbox keeps the later ones.
    direct: VecDeque<Delivery>,
    /// The QoS 0 messages that are handed out and not acknowledged.
    unstored_messages: usize,
    unstored_bytes: u64,
    parking: Parking,
}

/// A message as its publisher sent it, after the hooks, and without the property `x-userids`.
#[derive(Clone)]
pub struct BridgeMessage {
    message: Arc<Message>,
    receipt: BridgeReceipt,
    has_failed: bool,
}

/// Acknowledges one message to the consumer that it came from.
#[derive(Clone, Copy)]
pub struct BridgeReceipt(Receipt);

#[derive(Clone, Copy)]
enum Receipt {
    Stored(NonZeroU16),
    Unstored { bytes: u32 },
}

impl BridgeMessage {
    /// The message's publisher.
    pub fn from(&self) -> &From {
        &self.message.from
    }

    /// The message's topic, flags and content.
    pub fn publish(&self) -> &Publish {
        &self.message.publish
    }

    /// The receipt to pass to [`BridgeConsumer::acknowledge`].
    pub fn receipt(&self) -> BridgeReceipt {
        self.receipt
    }

    /// Whether the message has been given to [`BridgeConsumer::park`] before.
    pub fn has_failed(&self) -> bool {
        self.has_failed
    }
}

impl BridgeConsumer {
    pub(super) fn new(broker: Arc<Broker>, mailbox: Arc<Mailbox>, connection: ConnectionId) -> Self {
        // A resumed session has messages already.
        mailbox.signal();
        let subscriptions =
            broker.replica().read(|state| Some(state.session(&mailbox.id.client_id)?.subscriptions.len()));
        // A new session is about to join its own group.
        let groups = subscriptions.unwrap_or(0).max(1);
        Self {
            broker,
            mailbox,
            connection,
            groups,
            direct: VecDeque::new(),
            unstored_messages: 0,
            unstored_bytes: 0,
            parking: Parking::default(),
        }
    }

    /// Waits until [`Self::take`] may have messages. The call may be cancelled. It does not return when the quorum is
    /// lost.
    pub async fn ready(&self) {
        poll_fn(|cx| {
            self.mailbox.with(|state| {
                state.waker = Some(cx.waker().clone());
                let has_direct = self.direct.is_empty() && state.queue.front().is_some();
                let has_messages = self.has_room() && (state.is_signalled || has_direct);
                if has_messages || state.close.is_some() { Poll::Ready(()) } else { Poll::Pending }
            })
        })
        .await
    }

    /// Fails once the queue may have passed to another node.
    pub fn check(&self) -> Result<(), BridgeError> {
        if self.broker.replica().is_cut_off() {
            return Err(BridgeError(Failure::NoQuorum));
        }
        let close = self.mailbox.with(|state| state.close.clone());
        close.map_or(Ok(()), |close| Err(BridgeError(Failure::other(close.reason))))
    }

    /// The messages that have arrived, oldest first. Call it at least several times a second.
    ///
    /// After an error, or if the call is cancelled, drop the consumer.
    pub async fn take(&mut self) -> Result<Vec<BridgeMessage>, BridgeError> {
        self.check()?;
        self.advance_parking().await?;
        if !self.has_room() {
            return Ok(Vec::new());
        }
        // A stored message moves from its group through the session's backlog into the window. Looking at these in that
        // order, and after the direct messages, finds every stored message that precedes those.
        self.mailbox.with(|state| {
            state.is_signalled = false;
            if self.direct.is_empty() {
                self.direct = state.queue.drain().into();
            }
        });
        let in_groups = self.oldest_in_groups();
        let (packet_ids, stored, in_session) = self.take_window();
        self.check_groups()?;
        let oldest_waiting = in_groups.into_iter().chain(in_session).min();
        let loaded = self.broker.sessions().contents().load(&stored).await.map_err(BridgeError)?;
        let mut messages = Vec::with_capacity(self.direct.len() + loaded.len());
        for ((packet_id, stored), delivery) in packet_ids.into_iter().zip(&stored).zip(loaded) {
            let next = oldest_waiting.into_iter().chain([stored.delivery.payload]).min();
            self.hand_out_direct(next, &mut messages);
            let has_failed = stored.delivery.work_id().is_some()
                && self.broker.replica().read(|state| state.failure_of(&stored.delivery).is_some());
            messages.push(BridgeMessage { has_failed, ..self.hand_out(delivery, packet_id) });
        }
        self.hand_out_direct(oldest_waiting, &mut messages);
        self.broker.metrics().sent.inc_by(messages.len() as u64);
        Ok(messages)
    }

    /// Removes messages from the queue. A crash before the next commit repeats them.
    pub fn acknowledge(&mut self, receipts: &[BridgeReceipt]) {
        self.broker.replica().with_outbox(&self.mailbox, |mut outbox| {
            for BridgeReceipt(receipt) in receipts {
                match (*receipt, outbox.as_mut()) {
                    (Receipt::Stored(packet_id), Some(outbox)) => drop(outbox.settled(packet_id, QoS::AtLeastOnce)),
                    // The next consumer gets the message again.
                    (Receipt::Stored(_), None) => {}
                    (Receipt::Unstored { bytes }, _) => {
                        self.unstored_messages = self.unstored_messages.saturating_sub(1);
                        self.unstored_bytes = self.unstored_bytes.saturating_sub(bytes.into());
                    }
                }
            }
        });
        if !self.direct.is_empty() {
            // The messages that they wait for may have expired, and the log then sends no signal.
            self.mailbox.signal();
        }
    }

    /// Fails if the session has joined the group of a former queue. That group's messages are older than those in the window,
    /// and the next consumer gets them first.
    fn check_groups(&mut self) -> Result<(), BridgeError> {
        let count = |state: &State| state.session(&self.mailbox.id.client_id).map_or(0, |one| one.subscriptions.len());
        let groups = self.broker.replica().read(count);
        let has_joined = groups > std::mem::replace(&mut self.groups, groups);
        if has_joined { Err(BridgeError(Failure::other("the queue has taken over older messages"))) } else { Ok(()) }
    }

    fn oldest_in_groups(&self) -> Option<PayloadId> {
        self.broker.replica().read(|state| {
            let subscriptions = state.session(&self.mailbox.id.client_id)?.subscriptions.iter();
            // A parked message holds up no other.
            subscriptions.filter_map(|one| Some(state.oldest_due(state.share(&one.key)?)?.payload)).min()
        })
    }

    fn has_room(&self) -> bool {
        self.unstored_messages < WINDOW.get().into() && self.unstored_bytes < WINDOW_BYTES
    }

    /// Takes the stored messages that are ready to be sent, with their Packet Identifiers. Also returns the oldest one that
    /// stays in the session.
    ///
    /// A QoS 0 message has no Packet Identifier. The log has one only if it arrived while the queue had no consumer.
    pub(super) fn take_window(&self) -> (Vec<Option<NonZeroU16>>, Vec<Stored>, Option<PayloadId>) {
        let replica = self.broker.replica();
        let (mut packet_ids, mut stored) = (Vec::new(), Vec::new());
        let next = replica.with_outbox(&self.mailbox, |outbox| {
            let outbox = outbox?;
            while let Some(next) = outbox.poll_send(true) {
                let Outbound::Publish { delivery, packet_id, .. } = next else { continue };
                if delivery.is_shared() {
                    packet_ids.push(packet_id);
                    stored.push(Stored::new(&replica.log, delivery));
                } else if let Some(packet_id) = packet_id {
                    // A plugin has addressed this message directly to the session, bypassing the filter, so it is
                    // dropped.
                    outbox.settled(packet_id, delivery.qos);
                }
            }
            outbox.next_payload()
        });
        (packet_ids, stored, next)
    }

    /// Hands out the direct messages that are older than a stored one, or all.
    fn hand_out_direct(&mut self, before: Option<PayloadId>, messages: &mut Vec<BridgeMessage>) {
        while let Some(direct) = self.direct.pop_front_if(|direct| before.is_none_or(|next| direct.follows < next.0)) {
            messages.push(self.hand_out(direct, None));
        }
    }

    pub(super) fn hand_out(&mut self, delivery: Delivery, packet_id: Option<NonZeroU16>) -> BridgeMessage {
        let receipt = packet_id.map_or(Receipt::Unstored { bytes: delivery.size }, Receipt::Stored);
        if packet_id.is_none() {
            self.unstored_messages += 1;
            self.unstored_bytes += u64::from(delivery.size);
        }
        let message = match for_recipient(&delivery.message.publish, self.broker.replica().log.has_idempotency_keys()) {
            Cow::Borrowed(_) => delivery.message.clone(),
            Cow::Owned(publish) => Arc::new(Message::new(delivery.message.from.clone(), publish)),
        };
        BridgeMessage { message, receipt: BridgeReceipt(receipt), has_failed: false }
    }
}

impl Drop for BridgeConsumer {
    fn drop(&mut self) {
        self.mailbox.with(|state| state.has_ended = true);
        // A work queue would otherwise count a failure for each message that returns.
        self.broker.replica().with_node(|node, state| node.excuse(state, self.connection));
        self.broker.replica().detach(self.connection, Detach::default());
    }
}
