//! Sends a message that ends its batch: a large stored one, or one that needs a private copy.

use std::future::poll_fn;
use std::num::NonZeroU16;
use std::task::Poll;
use std::time::Instant;

use ciqadamq_gate::transfer::SMALL_BYTES;
use rmqtt::types::Subscribe;

use super::send::Source;
use super::{Client, Flow};
use crate::base::mailbox::memory::Memory;
use crate::base::mailbox::payloads::Hold;
use crate::base::mailbox::queue::Outbound;
use crate::base::message::{Delivery, Message};
use crate::front::large;
use crate::replica::content::{Bookmarked, Opened};

pub(super) struct Large {
    origin: Origin,
    /// The size of its private copy, once that has had to wait.
    private_bytes: Option<usize>,
    /// Counts a direct message that has left the queue and waits.
    hold: Option<Hold>,
}

pub(super) enum Origin {
    Direct(Outbound),
    /// A message of the session's window in the log, with its Packet Identifier and DUP flag.
    Logged(Bookmarked, Option<NonZeroU16>, bool),
    /// A Retained Message for a clean session's subscription.
    Retained(Bookmarked, Subscribe),
}

impl Large {
    pub(super) fn new(origin: Origin) -> Box<Self> {
        Box::new(Self { origin, private_bytes: None, hold: None })
    }
}

/// Whether a direct message needs a private copy.
#[inline]
pub(super) fn is_private(memory: &Memory, delivery: &Delivery) -> bool {
    delivery.size as usize > SMALL_BYTES && private_bytes(memory, &delivery.message, &Source::Shared) > SMALL_BYTES
}

impl Client {
    /// Encodes a message and writes what the socket takes, unless its private copy must wait.
    pub(super) async fn send_large(&mut self, mut large: Box<Large>) -> Flow {
        // A message that has waited gets its room first, so that it is not read in vain.
        if large.private_bytes.is_some_and(|bytes| !self.make_room(bytes)) {
            self.large = Some(large);
            return Ok(());
        }
        let Some((delivery, source)) = self.read_large(&large.origin).await? else { return Ok(()) };
        let bytes = private_bytes(self.broker.env().memory(), &delivery.message, &source);
        if large.private_bytes.is_none() && bytes > SMALL_BYTES && !self.make_room(bytes) {
            let (payloads, payload) = (self.broker.env().memory().payloads(), &delivery.message.publish.payload);
            large.hold = matches!(source, Source::Shared).then(|| payloads.hold(&self.session.mailbox, payload, None));
            large.private_bytes = Some(bytes);
            self.large = Some(large);
            return Ok(());
        }
        let next = self.begin_exchange(large.origin, delivery);
        self.send_or_skip(next, source, self.read_clock(), self.socket.now()).await;
        // Write at once, so that the reader gives up the rest of the payload before this task waits for anything.
        poll_fn(|cx| {
            self.socket.flush(cx);
            Poll::Ready(Ok(()))
        })
        .await
    }

    /// Counts a private copy if the memory has room for it. Otherwise the task's next signal makes it try again.
    fn make_room(&mut self, bytes: usize) -> bool {
        let (memory, mailbox) = (self.broker.env().memory(), &self.session.mailbox);
        self.logged.is_due |= mailbox.with(|state| {
            state.progress.note_waiting(Instant::now());
            std::mem::take(&mut state.is_signalled)
        });
        let has_room = !memory.delays_copy(mailbox, self.session.caller.is_trusted());
        if has_room {
            memory.count_private(mailbox, bytes);
        }
        has_room
    }

    /// Returns `None` for a message that is skipped, because it cannot be read.
    async fn read_large(&self, origin: &Origin) -> Flow<Option<(Delivery, Source)>> {
        let stored = match origin {
            Origin::Direct(next) => return Ok(Some((next.delivery.clone(), Source::Shared))),
            Origin::Logged(stored, ..) | Origin::Retained(stored, _) => stored,
        };
        match large::open(&self.broker, &self.session.mailbox, stored, None).await {
            Ok(Opened { delivery, reader, .. }) => Ok(Some((delivery, reader.map_or(Source::Private, Source::Stored)))),
            Err(failure) => self.may_skip_unreadable(failure).map(|()| None),
        }
    }

    fn begin_exchange(&self, origin: Origin, delivery: Delivery) -> Outbound {
        match origin {
            Origin::Direct(next) => next,
            Origin::Logged(_, packet_id, dup) => Outbound { delivery, packet_id, dup },
            Origin::Retained(stored, subscription) => {
                let delivery = self.as_retained(&delivery, &subscription, self.broker.replica().log.now());
                let kept = self.window().keeps_sent.then(|| delivery.without_payload(stored.bookmark));
                self.session.mailbox.with(|state| state.queue.begin(delivery, |_| kept))
            }
        }
    }
}

/// The bytes of a message that its connection must copy, apart from a small payload.
fn private_bytes(memory: &Memory, message: &Message, source: &Source) -> usize {
    let payload_bytes = message.publish.payload.len();
    let copies_payload =
        payload_bytes > SMALL_BYTES && (matches!(source, Source::Private) || memory.replaces_payloads());
    message.size() - if copies_payload { 0 } else { payload_bytes }
}
