//! The stored records: sessions, their queues, and receipts from other nodes.

use std::collections::{HashMap, VecDeque};

use crate::wire::{Malformed, Take};

/// A session of this store; never given out twice.
pub(crate) type SessionNo = u64;

/// A message of this store, in the order in which messages were accepted; never given out twice.
pub(crate) type MessageId = u64;

/// Position of a message in one session's queue.
pub(crate) type Seq = u64;

/// Milliseconds since 1970, UTC.
pub(crate) type Millis = i64;

/// The store assigns the Packet Identifiers from 1 to this. Higher ones are for messages that are not stored.
const PACKET_IDS: u64 = 49_151;

/// Identifies one hand-over of a session.
type MoveTag = u64;

/// Identifies a message across nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Origin {
    /// The node where it was published.
    pub(crate) node: u64,
    /// The low half of its number in that node's store.
    pub(crate) message: u32,
}

/// The owner of a session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    /// The user name.
    pub(crate) username: Option<String>,
    /// The userid, or `None` if the user directory did not check the login.
    pub(crate) userid: Option<String>,
    /// The directory's revision when the password was checked.
    pub(crate) login: u64,
}

/// A hand-over to another node that has not confirmed it yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Leaving {
    /// The receiving node.
    pub(crate) to: u64,
    /// Identifies the hand-over on both nodes.
    pub(crate) tag: MoveTag,
}

/// A session's attributes, without its subscriptions and queue. It is always replaced as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SessionRecord {
    /// The Client Identifier.
    pub(crate) client_id: String,
    /// The session's owner.
    pub(crate) owner: Owner,
    /// The encoded CONNECT details, without the password.
    pub(crate) connection: Vec<u8>,
    /// When the session began.
    pub(crate) created_at: Millis,
    /// When its connection ended; `None` while it is online.
    pub(crate) disconnected_at: Option<Millis>,
    /// The Session Expiry Interval in seconds, counted from `disconnected_at`.
    pub(crate) expiry_secs: u32,
    /// The Will Message in `connection` has yet to be published.
    pub(crate) will_pending: bool,
    /// Set while the session moves to another node. It must not be used here.
    pub(crate) leaving: Option<Leaving>,
    /// The session is still arriving from another node. After a crash, that node keeps it.
    pub(crate) arriving: bool,
    /// The client's Receive Maximum. After a crash, at most this many queued messages may have been sent; 0 means none.
    pub(crate) receive_maximum: u16,
}

impl SessionRecord {
    /// When the session ends; `None` while it is online.
    pub(crate) fn expires_at(&self) -> Option<Millis> {
        Some(self.disconnected_at? + i64::from(self.expiry_secs) * 1000)
    }

    /// Whether it holds data for another node. No Client Identifier contains U+0000.
    pub(crate) fn is_internal(&self) -> bool {
        self.client_id.starts_with('\0')
    }

    pub(crate) fn decode(from: &mut Take<'_>) -> Result<Self, Malformed> {
        let mut record = Self {
            client_id: from.text()?.to_owned(),
            owner: Owner { username: optional(from)?, userid: optional(from)?, login: from.u64()? },
            connection: from.bytes()?.to_vec(),
            created_at: from.i64()?,
            disconnected_at: Some(from.i64()?).filter(|at| *at != i64::MIN),
            expiry_secs: from.u32()?,
            ..Self::default()
        };
        let flags = from.u8()?;
        record.will_pending = flags & 1 != 0;
        record.arriving = flags & 4 != 0;
        if flags & 2 != 0 {
            record.leaving = Some(Leaving { to: from.u64()?, tag: from.u64()? });
        }
        if flags & 8 != 0 {
            record.receive_maximum = from.u16()?;
        }
        Ok(record)
    }
}

fn optional(from: &mut Take<'_>) -> Result<Option<String>, Malformed> {
    Ok(if from.u8()? != 0 { Some(from.text()?.to_owned()) } else { None })
}

/// How far the delivery of a message has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    /// Not sent yet.
    Queued,
    /// Sent, but not acknowledged.
    Sent,
    /// QoS 2: the client has sent PUBREC, and PUBREL is due.
    Received,
}

/// An entry in a session's queue. All sessions share one copy of the message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Owed {
    /// The message's number.
    pub(crate) message: MessageId,
    /// The position in the session's queue.
    pub(crate) seq: Seq,
    /// The progress of the delivery.
    pub(crate) stage: Stage,
    /// QoS 2: the message is queued, but may have been sent just before a crash.
    pub(crate) perhaps_sent: bool,
    /// The QoS of the delivery, which is the lower of the publisher's and the subscription's.
    pub(crate) qos: u8,
    /// The RETAIN flag of the delivery.
    pub(crate) retain: bool,
    /// Subscription Identifiers
    pub(crate) subscription_ids: Option<Box<[u32]>>,
}

impl Owed {
    /// An entry that is not sent yet.
    pub(crate) fn new(
        message: MessageId,
        seq: Seq,
        qos: u8,
        retain: bool,
        subscription_ids: Option<Box<[u32]>>,
    ) -> Self {
        Self { message, seq, stage: Stage::Queued, perhaps_sent: false, qos, retain, subscription_ids }
    }

    /// The delivery's Packet Identifier. It derives from the queue position, so it needs no write before sending and
    /// stays the same after a crash.
    pub(crate) fn packet_id(&self) -> u16 {
        (self.seq % PACKET_IDS + 1) as u16
    }

    /// Whether the entry still needs its message. After PUBREC it does not.
    pub(crate) fn holds_message(&self) -> bool {
        self.stage != Stage::Received
    }

    pub(crate) fn decode(from: &mut Take<'_>) -> Result<Self, Malformed> {
        let message = from.u64()?;
        let mut owed = decode_recipient(from, message)?;
        owed.stage = match from.u8()? {
            0 => Stage::Queued,
            1 => Stage::Sent,
            2 => Stage::Received,
            3 => {
                owed.perhaps_sent = true;
                Stage::Queued
            }
            _ => return Err(Malformed("stage")),
        };
        Ok(owed)
    }
}

pub(crate) fn decode_recipient(from: &mut Take<'_>, message: MessageId) -> Result<Owed, Malformed> {
    let seq = from.u64()?;
    let flags = from.u8()?;
    let ids = (0..from.u16()?).map(|_| from.u32()).collect::<Result<Vec<_>, _>>()?;
    let subscription_ids = (!ids.is_empty()).then(|| ids.into_boxed_slice());
    Ok(Owed::new(message, seq, flags & 3, flags & 4 != 0, subscription_ids))
}

/// A QoS 2 message that a session's client has published, and not released (PUBREL).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Inbound {
    /// The client's Packet Identifier.
    pub(crate) packet_id: u16,
    /// The message's fingerprint. It distinguishes a resent message from a new one with the same identifier.
    pub(crate) hash: u64,
}

impl Inbound {
    pub(crate) fn decode(from: &mut Take<'_>) -> Result<Self, Malformed> {
        let (packet_id, hash, _nodes_reached) = (from.u16()?, from.u64()?, from.u64()?);
        Ok(Self { packet_id, hash })
    }
}

/// The number of receipts to keep for each node. It exceeds the messages that a node has unconfirmed at once.
pub(crate) const HEARD_MAX: usize = 1024;

/// Receipts for the latest messages and sessions from another node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Heard {
    /// The sending process of that node.
    pub(crate) boot: u64,
    /// The link numbers of that process's messages, in the order in which they were stored.
    pub(crate) numbers: VecDeque<u64>,
    /// The messages' numbers in that node's store, from any of its processes and by any route.
    pub(crate) origins: VecDeque<u32>,
    /// The hand-overs of sessions from that node.
    pub(crate) taken: VecDeque<MoveTag>,
}

impl Heard {
    pub(crate) fn note(&mut self, boot: u64, number: u64, origin: Option<u32>) {
        if self.boot != boot {
            self.boot = boot;
            self.numbers.clear();
        }
        remember(&mut self.numbers, number);
        if let Some(origin) = origin {
            self.note_origin(origin);
        }
    }

    pub(crate) fn note_origin(&mut self, origin: u32) {
        remember(&mut self.origins, origin);
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let from = &mut Take::new(bytes);
        let boot = from.u64()?;
        let numbers = (0..from.u32()?).map(|_| from.u64()).collect::<Result<_, _>>()?;
        let origins = (0..from.u32()?).map(|_| from.u32()).collect::<Result<_, _>>()?;
        // Earlier versions did not write the remaining fields.
        let taken = if from.is_empty() { 0 } else { from.u32()? };
        let taken = (0..taken).map(|_| from.u64()).collect::<Result<_, _>>()?;
        Ok(Self { boot, numbers, origins, taken })
    }
}

/// Appends a value unless it is present, and drops the oldest at the limit.
pub(crate) fn remember<T: PartialEq>(all: &mut VecDeque<T>, new: T) {
    if all.contains(&new) {
        return;
    }
    if all.len() == HEARD_MAX {
        all.pop_front();
    }
    all.push_back(new);
}

/// The complete state of one session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SessionState {
    /// The session's attributes.
    pub(crate) record: SessionRecord,
    /// The encoded options of each Topic Filter. Most sessions have one or two, for which a tree would take three times
    /// the memory.
    pub(crate) subscriptions: HashMap<String, Vec<u8>>,
    /// The queue, ordered by `seq` and therefore also by message number.
    pub(crate) queue: VecDeque<Owed>,
    /// The client's unreleased QoS 2 messages, in order of arrival.
    pub(crate) inbound: Vec<Inbound>,
}

impl SessionState {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Malformed> {
        let from = &mut Take::new(bytes);
        let record = SessionRecord::decode(from)?;
        let _next_seq = from.u64()?;
        let subscriptions = (0..from.u32()?)
            .map(|_| Ok((from.text()?.to_owned(), from.bytes()?.to_vec())))
            .collect::<Result<_, Malformed>>()?;
        let queue = (0..from.u32()?).map(|_| Owed::decode(from)).collect::<Result<_, _>>()?;
        let inbound = (0..from.u32()?).map(|_| Inbound::decode(from)).collect::<Result<_, _>>()?;
        if !from.is_empty() {
            return Err(Malformed("a session has something behind it"));
        }
        Ok(Self { record, subscriptions, queue, inbound })
    }

    /// The position before which QoS 2 messages may have been sent when the process died. A send is logged afterwards,
    /// so a whole Receive Maximum of messages is in doubt.
    pub(crate) fn perhaps_sent_before(&mut self) -> Seq {
        let window = self.record.receive_maximum.into();
        self.waiting_at_qos_2().take(window).last().map_or(0, |owed| owed.seq + 1)
    }

    pub(crate) fn waiting_at_qos_2(&mut self) -> impl Iterator<Item = &mut Owed> {
        self.queue.iter_mut().filter(|owed| owed.stage == Stage::Queued && owed.qos == 2)
    }

    /// The index in `queue` of the entry with this `seq`.
    pub(crate) fn position(&self, seq: Seq) -> Option<usize> {
        self.queue.binary_search_by_key(&seq, |owed| owed.seq).ok()
    }
}
