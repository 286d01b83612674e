//! The commands that change the store. The log is a sequence of them, and applying it to an empty state always gives
//! the same sessions.
//!
//! Replaying a command that the state has already seen is safe, if all later commands are replayed too.

use crate::records::{Inbound, MessageId, Millis, Origin, Owed, Seq, SessionNo, SessionRecord, decode_recipient};
use crate::wire::{Malformed, Take};

/// One change.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Command<'a> {
    /// Begins a session, or replaces its record.
    Session { no: SessionNo, record: SessionRecord },
    /// Ends a session and drops its queue.
    End { no: SessionNo },
    /// Adds or replaces a subscription.
    Subscribe { no: SessionNo, filter: &'a str, options: &'a [u8] },
    /// Removes a subscription.
    Unsubscribe { no: SessionNo, filter: &'a str },
    /// Stores a message once and queues it for its recipients. `inbound` records a QoS 2 publish in the publisher's
    /// session.
    Publish {
        id: MessageId,
        expires_at: Millis,
        recipients: Vec<(SessionNo, Owed)>,
        inbound: Option<(SessionNo, Inbound)>,
        message: &'a [u8],
    },
    /// A queued message was sent.
    Sent { no: SessionNo, seq: Seq },
    /// The client has received a QoS 2 message (PUBREC).
    Received { no: SessionNo, seq: Seq },
    /// A message leaves the queue: it was acknowledged or dropped, or has expired.
    Done { no: SessionNo, seq: Seq },
    /// The client has released a QoS 2 message of its own (PUBREL).
    Released { no: SessionNo, packet_id: u16 },
    /// Sets the Retained Message of a topic.
    Retain { topic: &'a str, expires_at: Millis, message: &'a [u8] },
    /// Removes the Retained Message of a topic.
    Clear { topic: &'a str },
    /// The next command's message came from this other node.
    Heard { node: u64, boot: u64, number: u64, origin: Option<u32> },
    /// The next command's message was published on another node, and arrived through a third.
    Origin(Origin),
    /// Records the progress of a QoS 2 message that the client has published, possibly on another node, and not
    /// released.
    Inbound { no: SessionNo, inbound: Inbound },
    /// A session from another node was stored with its whole queue.
    Taken { node: u64, tag: u64 },
    /// The process ended while the session was online. Its queued QoS 2 messages before position `before` may have been
    /// sent.
    CutOff { no: SessionNo, at: Millis, before: Seq },
}

impl<'a> Command<'a> {
    /// Takes a command from the front.
    pub(crate) fn decode(from: &mut Take<'a>) -> Result<Self, Malformed> {
        Ok(match from.u8()? {
            1 => Self::Session { no: from.u64()?, record: SessionRecord::decode(from)? },
            2 => Self::End { no: from.u64()? },
            3 => Self::Subscribe { no: from.u64()?, filter: from.text()?, options: from.bytes()? },
            4 => Self::Unsubscribe { no: from.u64()?, filter: from.text()? },
            5 => {
                let id = from.u64()?;
                let expires_at = from.i64()?;
                let recipients = (0..from.u32()?)
                    .map(|_| Ok((from.u64()?, decode_recipient(from, id)?)))
                    .collect::<Result<_, Malformed>>()?;
                let inbound = match from.u8()? {
                    0 => None,
                    _ => {
                        let (no, packet_id, hash) = (from.u64()?, from.u16()?, from.u64()?);
                        Some((no, Inbound { packet_id, hash }))
                    }
                };
                Self::Publish { id, expires_at, recipients, inbound, message: from.bytes()? }
            }
            6 => Self::Sent { no: from.u64()?, seq: from.u64()? },
            7 => Self::Received { no: from.u64()?, seq: from.u64()? },
            8 => Self::Done { no: from.u64()?, seq: from.u64()? },
            9 => Self::Released { no: from.u64()?, packet_id: from.u16()? },
            10 => Self::Retain { topic: from.text()?, expires_at: from.i64()?, message: from.bytes()? },
            11 => Self::Clear { topic: from.text()? },
            12 => {
                let (node, boot, number) = (from.u64()?, from.u64()?, from.u64()?);
                let (has_origin, origin) = (from.u8()? != 0, from.u32()?);
                Self::Heard { node, boot, number, origin: has_origin.then_some(origin) }
            }
            13 => Self::Taken { node: from.u64()?, tag: from.u64()? },
            14 => Self::Origin(Origin { node: from.u64()?, message: from.u32()? }),
            15 => Self::Inbound { no: from.u64()?, inbound: Inbound::decode(from)? },
            16 => Self::CutOff { no: from.u64()?, before: from.u64()?, at: from.i64()? },
            _ => return Err(Malformed("a command of another version")),
        })
    }
}
