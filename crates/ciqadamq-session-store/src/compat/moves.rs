//! The store's part in handing a session over to another node. See [`ciqadamq_core::Moves`].

use std::collections::HashSet;

use ciqadamq_core::{MoveTag, NodeId};

use crate::clock::now;
use crate::command::Command;
use crate::store::count;
use crate::wire::Take;
use crate::{Inbound, Leaving, MessageId, Millis, Owed, Recipient, Refusal, SessionNo, Stage, Store};

impl Store {
    /// Marks a session as handed to another node. It stays in the store, and must not be used, until that node has it.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn leave(&self, no: SessionNo, to: NodeId, tag: MoveTag) {
        self.change(no, |record| {
            record.leaving = Some(Leaving { to, tag });
            record.disconnected_at.get_or_insert_with(now);
            // A takeover publishes no Will.
            record.will_pending = false;
        });
    }

    /// Marks a session from another node as complete.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn take(&self, no: SessionNo, from: NodeId, tag: MoveTag) {
        self.change(no, |record| record.arriving = false);
        let mut core = self.inner.core.lock();
        core.push(Command::Taken { node: from, tag });
        self.notify(core);
    }

    /// Whether a session of another node was taken. The store knows the last 1,024 of each node.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn has_taken(&self, from: NodeId, tag: MoveTag) -> bool {
        self.inner.core.lock().state.heard.get(&from).is_some_and(|heard| heard.taken.contains(&tag))
    }

    /// Adds or updates a QoS 2 message that the session's client has published and not released.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn note_inbound(&self, no: SessionNo, inbound: Inbound) {
        self.command(no, |no| Command::Inbound { no, inbound });
    }

    /// Queues a message from the session's previous store at `stage`. Does not wait for the disk.
    ///
    /// `sent` is the Packet Identifier with which it was sent. An unsent message gets one that is not `promised` to a later
    /// message. Returns `None` if the session has ended or is full, or the identifier is in use or out of range.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn inherit(
        &self,
        message: &[u8],
        expires_at: Millis,
        recipient: Recipient,
        sent: Option<u16>,
        promised: &HashSet<u16>,
        stage: Stage,
    ) -> Result<Option<MessageId>, Refusal> {
        let mut core = self.inner.core.lock();
        self.check(&core, message)?;
        let Recipient { session: no, qos, retain, subscription_ids } = recipient;
        let seq = match sent {
            Some(packet_id) => core.state.reserve_seq_of(no, packet_id),
            None => core.state.reserve_seq(no, promised),
        };
        let Some(seq) = seq else {
            self.count_unkept(&core, no);
            return Ok(None);
        };
        let id = core.state.next_message;
        let owed = Owed::new(id, seq, qos, retain, subscription_ids);
        core.push(Command::Publish { id, expires_at, recipients: vec![(no, owed)], inbound: None, message });
        match stage {
            Stage::Queued => {}
            Stage::Sent => core.push(Command::Sent { no, seq }),
            Stage::Received => core.push(Command::Received { no, seq }),
        }
        count(&self.inner.tally.stored, 1);
        self.notify(core);
        Ok(Some(id))
    }
}

impl Inbound {
    /// Encodes them for [`unpack`](Self::unpack) on another node.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn pack(all: &[Self]) -> Vec<u8> {
        let mut out = Vec::with_capacity(all.len() * 18);
        all.iter().for_each(|inbound| inbound.encode(&mut out));
        out
    }

    /// `None` if the bytes are malformed.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn unpack(bytes: &[u8]) -> Option<Vec<Self>> {
        let from = &mut Take::new(bytes);
        let mut all = Vec::new();
        while !from.is_empty() {
            all.push(Self::decode(from).ok()?);
        }
        Some(all)
    }
}
