//! Reads and decodes the messages that the log holds.

mod large;
mod reader;

use std::cell::RefCell;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use ciqadamq_codec::{Decoder, event_message, from_qos, message_annex};
use ciqadamq_core::AnnexReader;
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_session_log::{Bookmark, Payload, SessionLog};
use ciqadamq_session_state::{self as state, Blob, PayloadId};
use parking_lot::Mutex;
use rmqtt::types::{From, Publish};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::large::{LargeMessages, Loaded};
pub(crate) use self::reader::Reader;
use self::reader::Reads;
use crate::base::directives::for_recipient;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::mailbox::Mailbox;
use crate::base::message::{Delivery, Message};

const CACHE_SLOTS: usize = 4096;
const KEPT_BYTES_MAX: usize = 4 << 20;

thread_local!(static DECODER: RefCell<Decoder> = RefCell::default());

/// A delivery from the log. Its content stays readable after the state has released it.
///
/// A `Stored` keeps that content in memory or its whole file on disk, so do not hold one while waiting for a client.
pub(crate) struct Stored {
    pub(crate) delivery: state::Delivery,
    payload: Option<Payload>,
    /// See [`SessionLog::generation`].
    generation: u64,
    /// See [`SessionLog::has_idempotency_keys`].
    has_keys: bool,
}

/// A large delivery that a connection is about to write. Unlike a [`Stored`], it may wait for a client.
pub(crate) struct Bookmarked {
    pub(crate) delivery: state::Delivery,
    pub(crate) bookmark: Option<Arc<Bookmark>>,
    generation: u64,
    /// See [`SessionLog::has_idempotency_keys`].
    has_keys: bool,
}

/// A large message that has been read whole. Drop it before waiting for a client.
pub(crate) struct Opened {
    pub(crate) delivery: Delivery,
    /// The AMQP part.
    pub(crate) annex: Vec<u8>,
    /// `None` if the recipient's payload is small, or is not the stored one.
    pub(crate) reader: Option<Box<Reader>>,
}

/// Lets the recipients of a message share one decoded copy.
pub(crate) struct Contents {
    slots: Vec<Mutex<(Key, Weak<Message>)>>,
    large: LargeMessages,
    reads: Reads,
    kept: Mutex<Kept>,
}

/// Keeps alive the latest messages that had to be decoded twice. A recipient drops a message once it is written, often
/// before the next recipient asks for it, so the weak references alone are not enough.
#[derive(Default)]
struct Kept {
    messages: VecDeque<Arc<Message>>,
    bytes: usize,
}

/// A generation of the replica, and a payload in it.
type Key = (u64, PayloadId);

impl Stored {
    /// The caller holds the state's lock.
    pub(crate) fn new(log: &SessionLog, delivery: state::Delivery) -> Self {
        Self {
            payload: log.payload(delivery.payload),
            generation: log.generation(),
            has_keys: log.has_idempotency_keys(),
            delivery,
        }
    }

    /// Reads the message without the cache of decoded ones. `None` if it cannot be read.
    pub(crate) async fn read(&self) -> Option<Message> {
        self.decode(&self.content().await.ok()?)
    }

    /// Reads the encoded message.
    pub(crate) async fn content(&self) -> Result<Blob, Failure> {
        read_one(self.payload.clone()).await
    }

    /// When the message was published, or when the event happened. `None` if that cannot be read.
    pub(crate) async fn published_at(&self) -> Option<state::Millis> {
        match self.delivery.event() {
            Some(event) => Some(event.at),
            None => self.read().await?.publish.create_time,
        }
    }

    /// An empty message that stands for this one. It needs no read.
    pub(crate) fn empty_for_hooks(&self) -> (From, Publish) {
        self.with(Arc::new(Message::placeholder())).to_publish(None)
    }

    /// Decodes the message that the recipient gets. For an event, that is the event and not the message in `content`.
    pub(crate) fn decode(&self, content: &Blob) -> Option<Message> {
        decode(&content.0).map(|message| self.derive(&message).unwrap_or(message))
    }

    /// The AMQP part of the recipient's message. An event has none.
    pub(crate) fn annex(&self, content: &Blob, reader: Option<&dyn AnnexReader<Publish>>) -> Vec<u8> {
        self.derive_annex(message_annex(&content.0), reader)
    }

    fn derive_annex(&self, stored: &[u8], reader: Option<&dyn AnnexReader<Publish>>) -> Vec<u8> {
        let annex = if self.delivery.event().is_some() { &[] } else { stored };
        match reader.zip(self.delivery.userid()) {
            Some((reader, userid)) => reader.annex_of_user(annex, userid),
            None => annex.into(),
        }
    }

    fn cached(&self) -> Option<Blob> {
        self.payload.as_ref()?.cached()
    }

    fn key(&self) -> Key {
        (self.generation, self.delivery.payload)
    }

    fn is_large(&self) -> bool {
        self.payload.as_ref().is_some_and(|payload| payload.size() > SMALL_BYTES)
    }

    /// Builds the recipient's message from the stored one: a user's copy, or an event. Returns `None` if the recipient
    /// gets the message as it is stored.
    fn derive(&self, stored: &Message) -> Option<Message> {
        let for_user = self.delivery.userid().map(|userid| stored.for_user(userid));
        let Some(event) = self.delivery.event() else { return for_user };
        let subject = for_recipient(&for_user.as_ref().unwrap_or(stored).publish, self.has_keys);
        let (from, publish) = event_message(event, &subject);
        Some(Message::new(from, publish))
    }

    fn with(&self, message: Arc<Message>) -> Delivery {
        let message = self.derive(&message).map_or(message, Arc::new);
        let (state::Delivery { size, expires_at, qos, retain, .. }, ids) =
            (&self.delivery, self.delivery.subscription_ids());
        let subscription_ids = (!ids.is_empty()).then(|| ids.into());
        Delivery {
            message,
            size: *size,
            expires_at: *expires_at,
            qos: from_qos(*qos),
            retain: *retain,
            subscription_ids,
            follows: 0,
            is_shared: self.delivery.is_shared(),
        }
    }
}

impl Bookmarked {
    /// The caller holds the state's lock.
    pub(crate) fn new(log: &SessionLog, delivery: state::Delivery) -> Self {
        Self {
            bookmark: log.bookmark(delivery.payload).map(Arc::new),
            generation: log.generation(),
            has_keys: log.has_idempotency_keys(),
            delivery,
        }
    }
}

impl Contents {
    pub(crate) fn new(memory_bytes: u64) -> Self {
        let slots = std::iter::repeat_with(Mutex::default).take(CACHE_SLOTS).collect();
        Self { slots, large: LargeMessages::default(), reads: Reads::new(memory_bytes), kept: Mutex::default() }
    }

    /// Reads a large message once, for its checksum, the hooks and its header. The reader closes the connection of
    /// `mailbox` if it fails.
    pub(crate) async fn open(
        &self,
        Bookmarked { delivery, bookmark, generation, has_keys }: &Bookmarked,
        mailbox: &Arc<Mailbox>,
        annex_reader: Option<&dyn AnnexReader<Publish>>,
    ) -> Result<Opened, Failure> {
        let bookmark = bookmark.clone().ok_or_else(missing)?;
        let stored = Stored {
            delivery: delivery.clone(),
            payload: bookmark.payload(),
            generation: *generation,
            has_keys: *has_keys,
        };
        let Loaded { message, annex, layout, permit } = self.load_large(&stored).await?;
        let reader = layout.filter(|_| delivery.event().is_none()).map(|layout| {
            let source = reader::Source { bookmark, layout, reads: self.reads.clone() };
            Box::new(Reader::new(source, message.publish.payload.clone(), permit, mailbox.clone()))
        });
        Ok(Opened {
            delivery: stored.with(Arc::new(message)),
            annex: stored.derive_annex(&annex, annex_reader),
            reader,
        })
    }

    /// Loads deliveries. A run of small messages takes at most one trip to the disk.
    pub(crate) async fn load(&self, all: &[Stored]) -> Result<Vec<Delivery>, Failure> {
        let mut loaded = Vec::with_capacity(all.len());
        loop {
            loaded.extend(all[loaded.len()..].iter().map_while(|stored| self.load_cached(stored)));
            let run = all[loaded.len()..].chunk_by(|one, next| !one.is_large() && !next.is_large()).next();
            let Some(run) = run else { return Ok(loaded) };
            Box::pin(self.load_run(run, &mut loaded)).await?;
        }
    }

    /// Loads the recipients' messages, each with its AMQP part.
    pub(crate) async fn load_with_annexes(
        &self,
        all: &[&Stored],
        reader: Option<&dyn AnnexReader<Publish>>,
    ) -> Result<Vec<(Message, Vec<u8>)>, Failure> {
        let small: Vec<_> = all.iter().copied().filter(|stored| !stored.is_large()).collect();
        let mut blobs = match small.iter().map(|stored| stored.cached()).collect::<Option<Vec<_>>>() {
            Some(blobs) => blobs.into_iter(),
            None => read(small.iter().map(|stored| stored.payload.clone()).collect()).await?.into_iter(),
        };
        let mut loaded = Vec::with_capacity(all.len());
        for stored in all {
            if stored.is_large() {
                let Loaded { message, annex, .. } = Box::pin(self.load_large(stored)).await?;
                loaded.push((stored.derive(&message).unwrap_or(message), stored.derive_annex(&annex, reader)));
            } else {
                let blob = blobs.next().ok_or_else(missing)?;
                loaded.push((stored.decode(&blob).ok_or_else(malformed)?, stored.annex(&blob, reader)));
            }
        }
        Ok(loaded)
    }

    /// The message, or an empty one if it cannot be read.
    pub(crate) async fn for_hooks(&self, stored: &Stored) -> (From, Publish) {
        let loaded = self.load(std::slice::from_ref(stored)).await.ok().and_then(|mut all| all.pop());
        loaded.map_or_else(|| stored.empty_for_hooks(), |delivery| delivery.to_publish(None))
    }

    /// Loads a small message that needs no trip to the disk.
    fn load_cached(&self, stored: &Stored) -> Option<Delivery> {
        if stored.is_large() { None } else { self.decode(stored, || stored.cached()) }
    }

    /// Loads one large message, or any number of small ones.
    async fn load_run(&self, run: &[Stored], loaded: &mut Vec<Delivery>) -> Result<(), Failure> {
        if let [stored] = run
            && stored.is_large()
        {
            let Loaded { message, .. } = self.load_large(stored).await?;
            loaded.push(stored.with(Arc::new(message)));
            return Ok(());
        }
        let blobs = read_all(run).await?;
        for (stored, blob) in run.iter().zip(blobs) {
            loaded.push(self.decode(stored, || Some(blob)).ok_or_else(malformed)?);
        }
        Ok(())
    }

    async fn load_large(&self, stored: &Stored) -> Result<Loaded, Failure> {
        let (shared, is_read_again) = self.large.entry(stored.key());
        let loaded = shared.load(stored, &self.reads).await?;
        if is_read_again {
            let message = &loaded.message;
            self.kept.lock().push(Arc::new(Message::new(message.from.clone(), message.publish.clone())));
        }
        Ok(loaded)
    }

    fn decode(&self, stored: &Stored, content: impl FnOnce() -> Option<Blob>) -> Option<Delivery> {
        let id = stored.key();
        let mut slot = self.slots[stored.delivery.payload.0 as usize % CACHE_SLOTS].lock();
        if slot.0 == id
            && let Some(message) = slot.1.upgrade()
        {
            return Some(stored.with(message));
        }
        let message = Arc::new(decode(&content()?.0)?);
        if slot.0 == id {
            self.kept.lock().push(message.clone());
        }
        *slot = (id, Arc::downgrade(&message));
        Some(stored.with(message))
    }
}

impl Kept {
    fn push(&mut self, message: Arc<Message>) {
        self.bytes += message.size();
        while self.bytes > KEPT_BYTES_MAX
            && let Some(oldest) = self.messages.pop_front()
        {
            self.bytes -= oldest.size();
        }
        self.messages.push_back(message);
    }
}

/// The recipient's copy of a message, as hooks expect it. A payload that was left in the log is read again, and is empty if
/// that fails.
pub(crate) async fn with_payload(delivery: &Delivery) -> (From, Publish) {
    let (from, mut publish) = delivery.to_publish(None);
    if let Some(bookmark) = &delivery.message.bookmark
        && let Ok(content) = Box::pin(read_one(bookmark.payload())).await
        && let Some(message) = decode_shared(&Bytes::from_owner(content.0))
    {
        publish.payload = message.publish.payload.clone();
    }
    (from, publish)
}

/// Like [`decode`], without a copy of the payload.
fn decode_shared(bytes: &Bytes) -> Option<Message> {
    DECODER.with_borrow_mut(|decoder| decoder.shared_message(bytes)).map(|(from, publish)| Message::new(from, publish))
}

pub(crate) fn decode(bytes: &[u8]) -> Option<Message> {
    DECODER.with_borrow_mut(|decoder| decoder.message(bytes)).map(|(from, publish)| Message::new(from, publish))
}

/// Reads payloads on a blocking thread. If a payload is damaged, this waits for another node's copy.
pub(crate) async fn read(payloads: Vec<Option<Payload>>) -> Result<Vec<Blob>, Failure> {
    let payloads: Option<Vec<Payload>> = payloads.into_iter().collect();
    let payloads = payloads.ok_or_else(missing)?;
    let read = |payload: Payload| payload.read().map_err(|_| payload);
    let reading = spawn_blocking(move || payloads.into_iter().map(read).collect::<Vec<_>>());
    let results = timeout(COMMIT_WAIT, reading).await.map_err(|_| Failure::TimedOut)?.map_err(Failure::other)?;
    let mut contents = Vec::with_capacity(results.len());
    for result in results {
        contents.push(match result {
            Ok(content) => content,
            Err(damaged) => Box::pin(damaged.repaired()).await.map_err(Failure::of_read)?,
        });
    }
    Ok(contents)
}

/// Reads the encoded messages with one trip to the disk.
pub(crate) async fn read_all(all: &[Stored]) -> Result<Vec<Blob>, Failure> {
    read(all.iter().map(|stored| stored.payload.clone()).collect()).await
}

async fn read_one(payload: Option<Payload>) -> Result<Blob, Failure> {
    match payload.as_ref().and_then(Payload::cached) {
        Some(content) => Ok(content),
        None => read(vec![payload]).await?.pop().ok_or_else(missing),
    }
}

fn missing() -> Failure {
    Failure::other("a stored message is missing")
}

fn malformed() -> Failure {
    Failure::other("a stored message is malformed")
}
