//! Ends the queues of bridges that are no longer configured, or that stand in the way of a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{self as state, Owner, Request, State};
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::CLIENT_ID_PREFIX;
use crate::base::failure::Failure;
use crate::front::bridges::queue::QueueName;
use crate::front::broker::Broker;
use crate::replica::{Flush, Replica};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the other nodes have to claim a queue, once all are up. They may have another configuration.
const CLAIM_WAIT: Duration = Duration::from_secs(30);

/// Removes the bridge queues that no node has declared. Runs on every node until it is cancelled, even in a build
/// without bridges.
pub(super) async fn remove_undeclared(broker: Arc<Broker>, declared: Arc<Mutex<BTreeSet<QueueName>>>) {
    let replica = broker.replica();
    // The epoch identifies one offline period of one session: it changes at the next connection, and is never reused.
    let mut first_seen: BTreeMap<state::Epoch, Instant> = BTreeMap::new();
    loop {
        let members = replica.log.members();
        let wait = if members.len() > 1 { CLAIM_WAIT } else { Duration::ZERO };
        let unclaimed = unclaimed(replica, &members, &declared);
        first_seen.retain(|epoch, _| unclaimed.iter().any(|session| session.handle.epoch == *epoch));
        for session in unclaimed {
            if first_seen.entry(session.handle.epoch).or_insert_with(Instant::now).elapsed() >= wait {
                session.end(replica).await;
            }
        }
        sleep(CHECK_INTERVAL).await;
    }
}

/// Ends the bridges' sessions if they are the only sessions and their queues are empty. The bridges later create their
/// sessions again.
pub(crate) async fn end_if_idle(broker: &Broker) -> Result<(), Failure> {
    let client_ids: Vec<_> = broker.replica().read(|state| {
        let is_empty = |session: &state::Session| session.queued() + session.in_flight().len() == 0;
        let is_idle = !state.is_restoring()
            && state.queued_in_groups() == 0
            && sessions(state).filter(|session| is_empty(session)).count() == state.session_count();
        sessions(state).filter(|_| is_idle).map(|session| session.client_id.clone()).collect()
    });
    let ends: Vec<_> = client_ids.iter().map(|client_id| broker.sessions().end(client_id, false, |_| true)).collect();
    try_join_all(ends).await.map(drop)
}

struct Unclaimed {
    client_id: Box<str>,
    handle: state::Handle,
    identity: state::SessionIdentity,
    messages: usize,
}

impl Unclaimed {
    /// Ends the session. If a node has attached to it meanwhile, the handle is stale and the log refuses the request.
    async fn end(&self, replica: &Replica) {
        let request = Request::End { publish_will: false };
        let ending =
            async { replica.change_session((self.handle, self.identity), request, Flush::Now).await?.done().await };
        let queue = &*self.client_id;
        match ending.await {
            Ok(_) => {
                warn!(queue, messages = self.messages, "removed the queue of a bridge that no node has configured")
            }
            Err(reason) => debug!(queue, %reason, "the queue of a bridge was not removed"),
        }
    }
}

/// The offline bridge sessions that this node has not declared. The result is empty while any node is down, because
/// that node might claim them.
fn unclaimed(replica: &Replica, members: &[state::NodeId], declared: &Mutex<BTreeSet<QueueName>>) -> Vec<Unclaimed> {
    if replica.log.availability() != Availability::Leased {
        return Vec::new();
    }
    let declared = declared.lock().clone();
    replica.read(|state| {
        let is_up = |node: &state::NodeId| state.live_processes().any(|process| process.node == *node);
        if state.is_restoring() || !members.iter().all(is_up) {
            return Vec::new();
        }
        let is_declared = |session: &state::Session| declared.iter().any(|name| name.client_id == session.client_id);
        let describe = |session: &state::Session| Unclaimed {
            client_id: session.client_id.clone(),
            handle: session.handle(),
            identity: session.identity(),
            messages: session.subscriptions.iter().filter_map(|one| Some(state.group_backlog(&one.key)?.len())).sum(),
        };
        sessions(state)
            .filter(|session| session.connection().is_none() && !is_declared(session))
            .map(describe)
            .collect()
    })
}

fn sessions(state: &State) -> impl Iterator<Item = &state::Session> {
    let reserved = state.sessions_after(CLIENT_ID_PREFIX).take_while(|one| one.client_id.starts_with(CLIENT_ID_PREFIX));
    reserved.filter(|session| session.owner == Owner::default())
}
