//! Facts that are committed together with a message.

use ciqadamq_core::Origin;

use crate::command::Command;
use crate::{Commit, Heard, Inbound, MessageId, Millis, Recipient, Refusal, SessionNo, SessionRecord, Store};

/// The link on which a message came from another node.
#[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
#[derive(Debug, Clone, Copy)]
pub struct Arrived {
    /// The sending node.
    pub node: u64,
    /// The sending process of that node.
    pub boot: u64,
    /// The message's number on the link.
    pub number: u64,
}

/// The last argument of [`Store::publish_with`].
#[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
#[derive(Debug, Clone, Copy, Default)]
pub struct Notes {
    /// The publisher's session, if it sent the message at QoS 2.
    pub inbound: Option<(SessionNo, Inbound)>,
    /// The session whose Will this is. That Will is then no longer pending.
    pub will_of: Option<SessionNo>,
    /// Set if the message came from another node.
    pub heard: Option<Arrived>,
    /// The message's identity on the node where it was published.
    pub origin: Option<Origin>,
}

impl Notes {
    /// The commands that precede the message in the log.
    fn receipts(&self) -> impl Iterator<Item = Command<'static>> {
        let is_direct = |origin: &Origin| self.heard.is_some_and(|heard| heard.node == origin.node);
        let direct = self.origin.filter(is_direct).map(|origin| origin.message);
        let indirect = self.origin.filter(|origin| !is_direct(origin));
        let heard =
            self.heard.map(|Arrived { node, boot, number }| Command::Heard { node, boot, number, origin: direct });
        heard.into_iter().chain(indirect.map(|origin| Command::Origin(origin.into())))
    }
}

impl Store {
    /// Like [`publish`](Self::publish), and commits `notes` with the message.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn publish_with(
        &self,
        message: &[u8],
        expires_at: Millis,
        recipients: &[Recipient],
        notes: Notes,
    ) -> Result<(MessageId, Commit), Refusal> {
        let mut core = self.inner.core.lock();
        let id = self.push_message(&mut core, message, expires_at, recipients, notes.inbound, notes.receipts())?;
        if let Some(no) = notes.will_of
            && let Some(session) = core.state.sessions.get(&no)
        {
            let record = SessionRecord { will_pending: false, ..session.record.clone() };
            core.push(Command::Session { no, record });
        }
        let answer = core.wait();
        self.notify(core);
        Ok((id, Commit(answer)))
    }

    /// Whether a message that arrived on a link was stored. The store knows the last 1,024 of each node's last process.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn has_heard(&self, node: u64, boot: u64, number: u64) -> bool {
        let core = self.inner.core.lock();
        core.state.heard.get(&node).is_some_and(|heard| heard.boot == boot && heard.numbers.contains(&number))
    }

    /// Whether a message was stored, by any route. The store knows the last 1,024 of each node.
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn has_origin(&self, Origin { node, message }: Origin) -> bool {
        self.inner.core.lock().state.heard.get(&node).is_some_and(|heard| heard.origins.contains(&message))
    }

    /// The messages and sessions that each other node has sent.
    #[doc(hidden)]
    #[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
    pub fn heard(&self) -> std::collections::BTreeMap<u64, Heard> {
        self.inner.core.lock().state.heard.clone()
    }
}
