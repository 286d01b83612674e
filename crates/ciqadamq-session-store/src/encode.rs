//! Encodes commands and records. Their decoders, which the migration needs too, are next to the types.

use crate::command::Command;
use crate::records::{
    Heard, Inbound, Leaving, Origin, Owed, Reached, Seq, SessionNo, SessionRecord, SessionState, Stage,
};
use crate::wire::Put;

impl Command<'_> {
    /// Appends the command. Where it carries a message, that stands at the end.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Session { no, record } => {
                out.u8(1);
                out.u64(*no);
                record.encode(out);
            }
            Self::End { no } => {
                out.u8(2);
                out.u64(*no);
            }
            Self::Subscribe { no, filter, options } => {
                out.u8(3);
                out.u64(*no);
                out.bytes(filter.as_bytes());
                out.bytes(options);
            }
            Self::Unsubscribe { no, filter } => {
                out.u8(4);
                out.u64(*no);
                out.bytes(filter.as_bytes());
            }
            Self::Publish { id, expires_at, recipients, inbound, message } => {
                out.u8(5);
                out.u64(*id);
                out.i64(*expires_at);
                out.u32(recipients.len() as u32);
                for (no, owed) in recipients {
                    out.u64(*no);
                    encode_recipient(out, owed.seq, owed.qos, owed.retain, owed.subscription_ids.as_deref());
                }
                out.u8(inbound.is_some().into());
                if let Some((no, inbound)) = inbound {
                    out.u64(*no);
                    out.u16(inbound.packet_id);
                    out.u64(inbound.hash);
                }
                out.bytes(message);
            }
            Self::Sent { no, seq } => place(out, 6, *no, *seq),
            Self::Received { no, seq } => place(out, 7, *no, *seq),
            Self::Done { no, seq } => place(out, 8, *no, *seq),
            Self::Released { no, packet_id } => {
                out.u8(9);
                out.u64(*no);
                out.u16(*packet_id);
            }
            Self::Retain { topic, expires_at, message } => {
                out.u8(10);
                out.bytes(topic.as_bytes());
                out.i64(*expires_at);
                out.bytes(message);
            }
            Self::Clear { topic } => {
                out.u8(11);
                out.bytes(topic.as_bytes());
            }
            Self::Heard { node, boot, number, origin } => {
                out.u8(12);
                [node, boot, number].into_iter().for_each(|n| out.u64(*n));
                out.u8(origin.is_some().into());
                out.u32(origin.unwrap_or_default());
            }
            Self::Taken { node, tag } => place(out, 13, *node, *tag),
            Self::Origin(Origin { node, message }) => {
                out.u8(14);
                out.u64(*node);
                out.u32(*message);
            }
            Self::Inbound { no, inbound } => {
                out.u8(15);
                out.u64(*no);
                inbound.encode(out);
            }
            Self::CutOff { no, at, before } => {
                place(out, 16, *no, *before);
                out.i64(*at);
            }
        }
    }
}

impl SessionRecord {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.bytes(self.client_id.as_bytes());
        option(out, self.owner.username.as_deref());
        option(out, self.owner.userid.as_deref());
        out.u64(self.owner.login);
        out.bytes(&self.connection);
        out.i64(self.created_at);
        out.i64(self.disconnected_at.unwrap_or(i64::MIN));
        out.u32(self.expiry_secs);
        let flags = [self.will_pending, self.leaving.is_some(), self.arriving, self.receive_maximum > 0];
        out.u8(flags.into_iter().rev().fold(0, |all, flag| all << 1 | u8::from(flag)));
        if let Some(Leaving { to, tag }) = self.leaving {
            out.u64(to);
            out.u64(tag);
        }
        if self.receive_maximum > 0 {
            out.u16(self.receive_maximum);
        }
    }
}

impl Owed {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.u64(self.message);
        encode_recipient(out, self.seq, self.qos, self.retain, self.subscription_ids.as_deref());
        out.u8(match self.stage {
            Stage::Queued if self.perhaps_sent => 3,
            Stage::Queued => 0,
            Stage::Sent => 1,
            Stage::Received => 2,
        });
    }
}

impl Inbound {
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.u16(self.packet_id);
        out.u64(self.hash);
        out.u64(self.reached.encode());
    }
}

impl Reached {
    /// A node's number has 16 bits.
    fn encode(self) -> u64 {
        match self {
            Self::Here(message) => message,
            Self::There(Origin { node, message }) => Self::THERE | (node & 0xffff) << 32 | u64::from(message),
            Self::All => u64::MAX,
        }
    }
}

impl Heard {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(20 + (self.numbers.len() + self.taken.len()) * 8 + self.origins.len() * 4);
        out.u64(self.boot);
        out.u32(self.numbers.len() as u32);
        self.numbers.iter().for_each(|number| out.u64(*number));
        out.u32(self.origins.len() as u32);
        self.origins.iter().for_each(|origin| out.u32(*origin));
        out.u32(self.taken.len() as u32);
        self.taken.iter().for_each(|tag| out.u64(*tag));
        out
    }
}

impl SessionState {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(128 + self.queue.len() * 24);
        self.record.encode(&mut out);
        out.u64(self.next_seq);
        out.u32(self.subscriptions.len() as u32);
        for (filter, options) in &self.subscriptions {
            out.bytes(filter.as_bytes());
            out.bytes(options);
        }
        out.u32(self.queue.len() as u32);
        self.queue.iter().for_each(|owed| owed.encode(&mut out));
        out.u32(self.inbound.len() as u32);
        for inbound in &self.inbound {
            inbound.encode(&mut out);
        }
        out
    }
}

fn option(out: &mut Vec<u8>, value: Option<&str>) {
    out.u8(value.is_some().into());
    if let Some(value) = value {
        out.bytes(value.as_bytes());
    }
}

fn encode_recipient(out: &mut Vec<u8>, seq: Seq, qos: u8, retain: bool, ids: Option<&[u32]>) {
    out.u64(seq);
    out.u8(qos | u8::from(retain) << 2);
    let ids = ids.unwrap_or_default();
    // The limit is never reached in practice: each matching filter of a client adds one identifier.
    let n = ids.len().min(u16::MAX.into());
    out.u16(n as u16);
    ids[..n].iter().for_each(|id| out.u32(*id));
}

fn place(out: &mut Vec<u8>, kind: u8, no: SessionNo, seq: Seq) {
    out.u8(kind);
    out.u64(no);
    out.u64(seq);
}
