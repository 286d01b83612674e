//! Takes the messages that queues have put into the session's window, and reads their content.

use std::time::Duration;

use ciqadamq_core::{Assignment, DeathReason, PayloadReader, QueueError, QueueProgress, Settlement, StoredMessage};
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_session_state::Delivery;
use rmqtt::types::{Publish, Reason};

use super::QueueClient;
use crate::base::message::{DropCause, Message};
use crate::front::large;
use crate::front::topology::queue_changes::unavailable;
use crate::replica::content::{Bookmarked, Opened, Stored};

impl QueueClient {
    /// Adds the new assignments and the deleted queues to `progress`.
    ///
    /// An AMQP client receives only from queues, so a message that a plugin addresses to the session is dropped.
    pub(super) async fn take_assignments(&mut self, progress: &mut QueueProgress) {
        let Self { broker, session, unread, queues, .. } = self;
        let (is_signalled, direct) =
            session.mailbox.with(|state| (std::mem::take(&mut state.is_signalled), state.queue.drain()));
        if !direct.is_empty() {
            let cause = DropCause::Other(Reason::from_static("an AMQP connection has no subscriptions"));
            broker.dispatcher().discard(&session.mailbox, direct, cause).await;
        }
        if !is_signalled {
            return;
        }
        let replica = broker.replica();
        replica.with_node(|node, state| {
            let is_member = |queue| state.is_queue_member(session.handle.session, queue);
            while let Some((position, source, delivery)) = node.poll_assigned(state, session.connection) {
                let Some(queue) = source.filter(|queue| is_member(*queue)) else {
                    node.settle(session.connection, &[position], Settlement::Remove);
                    continue;
                };
                let deliveries = delivery.deliveries();
                progress.assignments.push(Assignment { queue: queue.0, position, bytes: delivery.size, deliveries });
                unread.insert(position, delivery);
            }
            progress.deleted.extend(queues.extract_if(.., |queue| !is_member(*queue)).map(|queue| queue.0));
        });
    }

    pub(super) async fn read_assigned(
        &mut self,
        positions: &[u64],
    ) -> Result<Vec<Option<StoredMessage<Publish>>>, QueueError> {
        let assigned: Option<Vec<_>> = positions.iter().map(|position| self.unread.remove(position)).collect();
        let assigned = assigned.ok_or_else(|| unavailable("a stored message is missing"))?;
        let replica = self.broker.replica();
        // A message is gone if its queue has been deleted since.
        let stored: Vec<Option<Stored>> = replica.read(|state| {
            let remaining = assigned.into_iter().map(|one| state.has_payload(one.payload).then_some(one));
            remaining.map(|delivery| Some(Stored::new(&replica.log, delivery?))).collect()
        });
        let (contents, memory) = (self.broker.sessions().contents(), self.broker.env().memory());
        let present: Vec<_> = stored.iter().flatten().collect();
        let bytes = present.iter().map(|stored| stored.delivery.size as usize).sum();
        memory.reserve(&self.session.mailbox, bytes);
        let loaded = contents.load_with_annexes(&present, self.broker.annex_reader()).await.map_err(unavailable)?;
        self.check_replica()?;
        let mut loaded = loaded.into_iter();
        let mut messages = Vec::with_capacity(positions.len());
        for (position, stored) in positions.iter().zip(&stored) {
            let found = stored.as_ref().and_then(|stored| Some((&stored.delivery, loaded.next()?)));
            messages.push(self.unless_ended(*position, found).await);
        }
        Ok(messages)
    }

    pub(super) async fn open_assigned(
        &mut self,
        position: u64,
    ) -> Result<Option<(StoredMessage<Publish>, Option<Box<dyn PayloadReader>>)>, QueueError> {
        let assigned = self.unread.remove(&position).ok_or_else(|| unavailable("a stored message is missing"))?;
        let (replica, mailbox) = (self.broker.replica(), &self.session.mailbox);
        let memory = self.broker.env().memory();
        // Until it is read, all of the message may be a private copy.
        memory.count_assigned(mailbox, assigned.size as usize);

        let stored =
            replica.read(|state| state.has_payload(assigned.payload).then(|| Bookmarked::new(&replica.log, assigned)));
        let Some(stored) = stored else {
            memory.count_private(mailbox, 0);
            self.unless_ended(position, None).await;
            return Ok(None);
        };
        let opened = large::open(&self.broker, mailbox, &stored, self.broker.annex_reader()).await;
        let Opened { delivery, annex, reader } = opened.map_err(unavailable)?;
        self.check_replica()?;
        let message = Message::new(delivery.message.from.clone(), delivery.message.publish.clone());
        let copied_bytes = message.size() + annex.len() - reader.as_ref().map_or(0, |reader| reader.remaining());
        memory.count_private(mailbox, if copied_bytes > SMALL_BYTES { copied_bytes } else { 0 });
        let message = self.unless_ended(position, Some((&stored.delivery, (message, annex)))).await;
        Ok(message.map(|message| (message, reader.map(|reader| reader as Box<dyn PayloadReader>))))
    }

    /// If the replica has been replaced, the identifiers may name other messages. A replacement closes the connection, so
    /// this check keeps those messages from being sent.
    fn check_replica(&self) -> Result<(), QueueError> {
        self.check_open()
    }

    /// Settles a message that is gone or has expired, and counts any other as sent.
    async fn unless_ended(
        &self,
        position: u64,
        found: Option<(&Delivery, (Message, Vec<u8>))>,
    ) -> Option<StoredMessage<Publish>> {
        let (replica, id) = (self.broker.replica(), self.session.connection);
        let Some((delivery, (mut message, annex))) = found else {
            replica.with_node(|node, _| node.settle(id, &[position], Settlement::Remove));
            return None;
        };
        let now = replica.log.now();
        // An event is stored without a creation time.
        message.publish.create_time.get_or_insert(now);
        // The log cannot tell an expiry equal to `mqtt.message_expiry_secs` from none, so it is checked here.
        if message.expires_at(Duration::ZERO) <= now && !delivery.is_dead_letter() {
            replica.with_node(|node, state| node.give_up(state, id, &[position], DeathReason::Expired));
            let hooks = self.broker.scx().extends.hook_mgr();
            hooks.message_dropped(None, message.from, message.publish, Reason::MessageExpiration).await;
            return None;
        }
        self.broker.metrics().sent.inc();
        Some(StoredMessage { message: message.publish, annex })
    }
}
