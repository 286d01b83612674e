//! A bridge's queue, and how a node becomes its consumer.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_codec::encode_details;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Attach, Claim, Client, NodeId, Owner, Refusal, Session, State};
use rmqtt::codec::v5;
use rmqtt::types::{ConnectInfo, Id};
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::warn;

use super::name::QueueName;
use super::roster::Roster;
use super::{BridgeConsumer, BridgeError, BridgeMemory, Phase};
use crate::base::failure::Failure;
use crate::base::mailbox::Mailbox;
use crate::front::broker::{Broker, Restored};
use crate::replica::{Flush, Replica};

/// The most unacknowledged messages of a consumer. The loss of its node can repeat that many.
pub(super) const WINDOW: NonZeroU16 = NonZeroU16::new(4096).unwrap();
pub(super) const WINDOW_BYTES: u64 = 16 << 20;
/// How long a node waits before it recreates a session that has been ended, so that a restore can begin. An undeclared
/// group waits two seconds for it to return.
const RETURN_DELAY: Duration = Duration::from_secs(1);

/// A durable queue that at most one node consumes at a time.
pub struct BridgeQueue {
    pub(super) name: QueueName,
    pub(super) roster: Arc<Roster>,
    pub(super) restored: Restored,
    phase: watch::Receiver<Phase>,
    presence: Presence,
}

/// What this node has seen of the session.
#[derive(Clone, Copy)]
enum Presence {
    Never,
    Exists,
    MissingSince(Instant),
}

impl BridgeQueue {
    pub(super) fn new(name: QueueName, roster: Arc<Roster>, restored: Restored, phase: watch::Receiver<Phase>) -> Self {
        Self { name, roster, restored, phase, presence: Presence::Never }
    }

    /// Whether the node is shutting down. The node then waits a few seconds for this queue to be dropped.
    pub fn is_draining(&self) -> bool {
        *self.phase.borrow() == Phase::Draining
    }

    /// Makes this node the consumer, and creates the queue if necessary. Do not cancel the call.
    ///
    /// Returns `None` while another node consumes, or while this one starts or has no quorum. Call it several times a second.
    pub async fn try_consume(&mut self) -> Result<Option<BridgeConsumer>, BridgeError> {
        self.try_consume_instead_of(&[]).await
    }

    /// Like [`Self::try_consume`], but a consumer on one of the `lagging` nodes loses the queue.
    pub(super) async fn try_consume_instead_of(
        &mut self,
        lagging: &[NodeId],
    ) -> Result<Option<BridgeConsumer>, BridgeError> {
        let Ok(broker) = self.restored.get().cloned() else { return Ok(None) };
        let replica = broker.replica();
        let is_paused = || broker.sessions().login_pause().is_in_force(replica);
        if replica.log.availability() != Availability::Leased || !self.is_available(replica, lagging) || is_paused() {
            return Ok(None);
        }
        match self.attach(broker, lagging).await {
            // Another node was faster.
            Err(Failure::Refused(Refusal::Conflict)) => Ok(None),
            outcome => outcome.map_err(BridgeError),
        }
    }

    /// The queue's memory, for its consumer. It is empty until its first [`BridgeMemory::sync`].
    pub fn memory(&self) -> BridgeMemory {
        let share_name = self.name.group.share.as_deref().unwrap_or_default();
        BridgeMemory::new(self.restored.clone(), share_name, Some(self.name.clone()))
    }

    fn is_available(&mut self, replica: &Replica, lagging: &[NodeId]) -> bool {
        let (is_taken, is_restoring) = replica.read(|state| {
            (state.session(&self.name.client_id).map(|session| keeps_consumer(session, lagging)), state.is_restoring())
        });
        self.presence = match (is_taken, self.presence) {
            (Some(_), _) => Presence::Exists,
            (None, Presence::Exists) => Presence::MissingSince(Instant::now()),
            (None, unchanged) => unchanged,
        };
        let must_wait = matches!(self.presence, Presence::MissingSince(since) if since.elapsed() < RETURN_DELAY);
        is_taken != Some(true) && !is_restoring && !must_wait
    }

    async fn attach(&mut self, broker: Arc<Broker>, lagging: &[NodeId]) -> Result<Option<BridgeConsumer>, Failure> {
        let replica = broker.replica();
        let id = Id::from(broker.scx().node.id(), (*self.name.client_id).into());
        let mut attach = command(&id)?;
        let mut holder = None;
        let mut displaced = None;
        let is_taken = replica.read(|state| {
            self.roster.look(state);
            let Some(session) = state.session(&self.name.client_id) else { return false };
            let is_ours = self.name.member(state).is_some();
            attach.claim = Some((session.attach_epoch, if is_ours { Claim::Resume } else { Claim::Replace }));
            holder = Some(session.identity());
            displaced = consuming_node(session);
            keeps_consumer(session, lagging)
        });
        if is_taken {
            return Ok(None);
        }
        let mailbox = Arc::new(Mailbox::new(broker.scx().clone(), id));
        let attached = replica.attach(attach, holder, Client::new(WINDOW, true), mailbox.clone(), Flush::Now).await?;
        self.presence = Presence::Exists;
        // From here on, an early return drops the consumer, which detaches from the session.
        let consumer = BridgeConsumer::new(broker.clone(), mailbox, attached.connection);
        if !attached.is_present {
            replica.request(attached.connection, self.name.subscription(), Flush::Now).await?.done().await?;
        }
        if let Some(node) = displaced {
            warn!(
                group = self.name.as_str(),
                node, "taking a queue from a node that lags; check its disk and its links"
            );
            // That node must first know of the takeover or lose its lease. It could otherwise send an old message after
            // this node has sent the next one.
            replica.reach_everywhere(replica.read(State::applied)).await?;
        }
        Ok(Some(consumer))
    }
}

fn consuming_node(session: &Session) -> Option<NodeId> {
    session.connection().map(|(process, _)| process.node)
}

fn keeps_consumer(session: &Session, lagging: &[NodeId]) -> bool {
    consuming_node(session).is_some_and(|node| !lagging.contains(&node))
}

/// Like [`attachment`], with the details of a consumer.
pub(super) fn command(id: &Id) -> Result<Attach, Failure> {
    let connect = v5::Connect {
        client_id: id.client_id.clone(),
        session_expiry_interval_secs: u32::MAX,
        ..v5::Connect::default()
    };
    let details = encode_details(&ConnectInfo::V5(id.clone(), Box::new(connect))).map_err(Failure::other)?;
    Ok(attachment(&id.client_id, &details))
}

/// Attaches to a bridge's session that does not exist yet.
pub(super) fn attachment(client_id: &str, details: &[u8]) -> Attach {
    Attach {
        client_id: client_id.into(),
        // No user has the empty name, so no revocation or ACL applies.
        owner: Owner::default(),
        claim: None,
        clean_start: false,
        expiry_secs: u32::MAX,
        will: None,
        details: details.into(),
        window: WINDOW,
        window_bytes: WINDOW_BYTES,
        sessions_max: 0,
    }
}
