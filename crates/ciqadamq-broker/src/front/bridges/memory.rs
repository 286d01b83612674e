//! A set of names that a bridge keeps in the session log.
//!
//! The names are the details of an offline session, `$bridge/SHARE_NAME`, which has no subscription. Every cluster version
//! replicates such a session and puts it into backups. A queue's own session cannot hold them, because details change only when a
//! node attaches, and that returns the messages in flight.

use std::collections::BTreeSet;
use std::sync::Arc;

use ciqadamq_session_state::{
    Blob, Claim, Client, Detach, Epoch, Owner, Refusal, Request, Session, State, SubscriptionKey,
};
use rmqtt::types::Id;

use super::name::{CLIENT_ID_PREFIX, QueueName, SEPARATOR, bridge_sessions};
use super::queue::{WINDOW, attachment};
use super::upkeep::Step;
use super::{BridgeError, Bridges};
use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::front::broker::{Broker, Restored};
use crate::replica::Flush;

/// A memory takes no further name once it has this size. Each save writes all of it.
const BYTES_MAX: usize = 256 << 10;

/// Names that outlive a restart, a move to another node and a restore. The queues with one Share Name have one memory.
///
/// A queue that takes over a former one also takes over its names. They are forgotten when the last group with that Share Name
/// ends, or when an operator ends their session. Only the operator ends a memory without a queue.
pub struct BridgeMemory {
    restored: Restored,
    queue: Option<QueueName>,
    client_id: String,
    /// The versions of the sessions that the names were read from.
    epochs: Vec<Epoch>,
    names: BTreeSet<String>,
    bytes: usize,
    /// The names that the log may lack.
    unsaved: BTreeSet<String>,
}

impl Bridges {
    /// Creates the memory of a bridge that has no queue. `name` must have no `+` or `/`. It is empty until its first
    /// [`BridgeMemory::sync`].
    pub fn memory(&self, name: &str) -> BridgeMemory {
        BridgeMemory::new(self.restored.clone(), name, None)
    }
}

impl BridgeMemory {
    pub(super) fn new(restored: Restored, name: &str, queue: Option<QueueName>) -> Self {
        Self {
            restored,
            queue,
            client_id: client_id_of(name),
            epochs: Vec::new(),
            names: BTreeSet::new(),
            bytes: 0,
            unsaved: BTreeSet::new(),
        }
    }

    /// Whether the name may have been inserted, here or before the last [`Self::sync`]. A full memory says so of every name.
    pub fn may_have(&self, name: &str) -> bool {
        self.bytes >= BYTES_MAX || self.names.contains(name)
    }

    /// Whether the log has all inserted names.
    pub fn is_saved(&self) -> bool {
        self.unsaved.is_empty()
    }

    /// Adds a name, which must have no line break. The next [`Self::sync`] saves it.
    pub fn insert(&mut self, name: &str) {
        if !self.may_have(name) {
            self.bytes += name.len() + 1;
            self.names.insert(name.into());
            self.unsaved.insert(name.into());
        }
    }

    /// Reads the log's names, and saves the new ones. It is cheap if nothing has changed. Do not cancel the call.
    pub async fn sync(&mut self) -> Result<(), BridgeError> {
        let Ok(broker) = self.restored.get().cloned() else { return Ok(()) };
        let own_epoch = self.read(&broker);
        if self.unsaved.is_empty() {
            return Ok(());
        }
        match self.save(&broker, own_epoch).await {
            Ok(()) => self.unsaved.clear(),
            // Another queue has saved its names meanwhile. The next call adds to those.
            Err(Failure::Refused(Refusal::Conflict)) => {}
            Err(failure) => return Err(BridgeError(failure)),
        }
        Ok(())
    }

    /// Returns the epoch of the session that has this memory's Client Identifier.
    fn read(&mut self, broker: &Broker) -> Option<Epoch> {
        let (own_epoch, sources) = broker
            .replica()
            .read(|state| (state.session(&self.client_id).map(|session| session.attach_epoch), self.sources(state)));
        let epochs: Vec<_> = sources.iter().map(|(epoch, _)| *epoch).collect();
        if epochs == self.epochs {
            return own_epoch;
        }
        self.epochs = epochs;
        self.names.clear();
        for (epoch, details) in sources {
            let names = if Some(epoch) == own_epoch { &mut self.names } else { &mut self.unsaved };
            names.extend(names_in(&details));
        }
        self.unsaved.retain(|name| !self.names.contains(name));
        self.names.extend(self.unsaved.iter().cloned());
        self.bytes = self.names.iter().map(|name| name.len() + 1).sum();
        own_epoch
    }

    /// The saved memories of the queue, and of the former queues whose groups it has joined.
    fn sources(&self, state: &State) -> Vec<(Epoch, Blob)> {
        let member = self.queue.as_ref().and_then(|queue| queue.session(state));
        let joined = member.into_iter().flat_map(|session| session.subscriptions.iter());
        let own_name = &self.client_id[CLIENT_ID_PREFIX.len()..];
        let share_names: BTreeSet<_> = joined.filter_map(|one| one.key.share.as_deref()).chain([own_name]).collect();
        let sessions = share_names.into_iter().filter_map(|share_name| state.session(&client_id_of(share_name)));
        let of_bridges = sessions.filter(|session| session.owner == Owner::default());
        of_bridges.map(|session| (session.attach_epoch, session.details.clone())).collect()
    }

    async fn save(&self, broker: &Broker, own_epoch: Option<Epoch>) -> Result<(), Failure> {
        let replica = broker.replica();
        let text: String = self.names.iter().flat_map(|name| [name.as_str(), "\n"]).collect();
        let mut attach = attachment(&self.client_id, text.as_bytes());
        let holder = replica.read(|state| {
            let session = state.session(&self.client_id)?;
            let claim = if session.owner == Owner::default() { Claim::Resume } else { Claim::Replace };
            attach.claim = own_epoch.map(|epoch| (epoch, claim));
            Some(session.identity())
        });
        let id = Id::from(broker.scx().node.id(), self.client_id.as_str().into());
        let mailbox = Arc::new(Mailbox::new(broker.scx().clone(), id));
        let attached = replica.attach(attach, holder, Client::new(WINDOW, true), mailbox.clone(), Flush::Now).await?;
        mailbox.with(|state| state.has_ended = true);
        replica.detach(attached.connection, Detach::default());
        Ok(())
    }
}

/// Ends the memories that no group needs.
pub(super) fn forget_unused(state: &State) -> Vec<Step> {
    let is_unused = |memory: &&Session| {
        let share_name = &memory.client_id[CLIENT_ID_PREFIX.len()..];
        let mut groups = state.groups().filter(|group| group.key.share.as_deref() == Some(share_name));
        // The Client Identifier of a queue's session goes on with its filter.
        let is_of_queue = share_name.contains(SEPARATOR) && !share_name.contains('/');
        is_of_queue && groups.all(|group| is_handed_over(state, group.key, memory))
    };
    let end = |memory| Step::ask(memory, Request::End { publish_will: false });
    bridge_sessions(state).filter(is_unused).map(end).collect()
}

/// Whether a queue with another memory has taken over a group, and has saved all of this memory's names.
fn is_handed_over(state: &State, group: &SubscriptionKey, memory: &Session) -> bool {
    let members = state.share(group).and_then(|id| state.group(id)).into_iter().flat_map(|(_, members)| members);
    let share_names =
        members.filter_map(|member| Some(member.client_id.strip_prefix(CLIENT_ID_PREFIX)?.split_once('/')?.0));
    let memories = share_names.filter_map(|share_name| state.session(&client_id_of(share_name)));
    let mut successors = memories.filter(|other| other.client_id != memory.client_id);
    successors.any(|successor| names_in(&successor.details).is_superset(&names_in(&memory.details)))
}

fn names_in(details: &Blob) -> BTreeSet<String> {
    String::from_utf8_lossy(&details.0).lines().map(String::from).collect()
}

fn client_id_of(share_name: &str) -> String {
    format!("{CLIENT_ID_PREFIX}{share_name}")
}
