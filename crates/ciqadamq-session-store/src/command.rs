//! The changes that the store knows. The log is a sequence of them, and state is what they make of nothing: whoever applies
//! the same commands in the same order has the same sessions, on this node after a crash, or on another one.
//!
//! Each may be applied again to a state that has seen it already, if those that came after it are applied again too.

use crate::records::{
    Inbound, MessageId, Millis, Origin, Owed, Reached, Seq, SessionNo, SessionRecord, decode_recipient,
};
use crate::wire::{Malformed, Take};

/// One change.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Command<'a> {
    /// Begins a session, or replaces its facts.
    Session { no: SessionNo, record: SessionRecord },
    /// Ends a session with all it is owed.
    End { no: SessionNo },
    /// Adds or replaces a subscription.
    Subscribe { no: SessionNo, filter: &'a str, options: &'a [u8] },
    /// Removes one.
    Unsubscribe { no: SessionNo, filter: &'a str },
    /// A message, once, and the sessions that are owed it; and that the publisher's session has delivered it.
    Publish {
        id: MessageId,
        expires_at: Millis,
        recipients: Vec<(SessionNo, Owed)>,
        inbound: Option<(SessionNo, Inbound)>,
        message: &'a [u8],
    },
    /// It was sent.
    Sent { no: SessionNo, seq: Seq },
    /// The client has it (PUBREC).
    Received { no: SessionNo, seq: Seq },
    /// It is owed no longer: acknowledged, dropped or expired.
    Done { no: SessionNo, seq: Seq },
    /// The client has released a QoS 2 message of its own (PUBREL).
    Released { no: SessionNo, packet_id: u16 },
    /// Sets the Retained Message of a topic.
    Retain { topic: &'a str, expires_at: Millis, message: &'a [u8] },
    /// Removes it.
    Clear { topic: &'a str },
    /// A message of another node was stored: the one of the command behind this.
    Heard { node: u64, boot: u64, number: u64, origin: Option<u32> },
    /// A message was stored of which another node's store has told a third one: the one of the command behind this.
    Origin(Origin),
    /// A QoS 2 message that the session's client has published, on another node perhaps, and not released: how far it has got.
    Inbound { no: SessionNo, inbound: Inbound },
    /// A session of another node was stored, with all it is owed.
    Taken { node: u64, tag: u64 },
    /// The process has ended while the session was online. QoS 2 messages that wait before this place may have been sent.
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
                        Some((no, Inbound { packet_id, hash, reached: Reached::Here(id) }))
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
