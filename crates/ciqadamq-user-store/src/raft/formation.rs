//! The task that forms the cluster and tracks whether this node has caught up.
//!
//! **Forming.** Only the founder forms a cluster, and only when every configured node reports that it has no users yet.
//! Two nodes therefore never both form one, and a founder that lost its disk cannot start a second cluster. An operator
//! adds any later node.
//!
//! **Catching up.** A node accepts no login until it has applied every change that was acknowledged before its start.
//! The leader supplies that log index, the *read index*, after a quorum has confirmed its leadership.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ciqadamq_consensus::runtime::sleep_to_tick;
use ciqadamq_consensus::tasks::Host as _;
use ciqadamq_core::{Misdirected, NodeId, PeerError, Reachability};
use futures::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::node::{Node, is_leader};
use super::not_ready::NotReady;
use super::proposer::Proposer;
use super::service::{hello, read_index};
use super::types::{Call, Hello, Member, ReadIndexError, Reply};
use super::{comparison, identity, recovery};

/// The timeout of a `Hello` call.
const HELLO: Duration = Duration::from_secs(1);
/// The timeouts for getting the read index and for applying up to it. Both steps are retried afterwards.
const READ_INDEX: Duration = Duration::from_secs(2);
const APPLY: Duration = Duration::from_secs(5);
/// How long [`up_to_date`] waits for a leader with a quorum. It is longer than an election.
const LEADER_WAIT: Duration = Duration::from_secs(5);
/// Its first pause, which doubles up to [`TRY_EVERY`]. A handover takes only a few round trips.
const LEADER_PAUSE_MIN: Duration = Duration::from_millis(10);
/// The intervals between attempts to catch up, and between checks of a running cluster.
const TRY_EVERY: Duration = Duration::from_millis(200);
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// How often a ready node with a leader requests the read index. Each request costs a call to every member.
const ASK_EVERY: Duration = Duration::from_secs(5);
/// A node that lacks acknowledged changes for this long stops being ready, so that clients go to the others.
const LAG_LIMIT: Duration = Duration::from_secs(2);

/// Never returns in a cluster. On a single node, it returns once the node has caught up.
pub(crate) async fn run(node: Arc<Node>, proposer: Proposer) {
    loop {
        let mut logged = None;
        node.take_missed();
        while let Err(reason) = recover(&node, &proposer).await {
            let text = reason.to_string();
            if logged.as_ref() != Some(&text) {
                tracing::info!(%reason, "users: not ready");
                logged = Some(text);
            }
            node.set_caught_up(Err(reason));
            sleep(TRY_EVERY).await;
        }
        announce(&node).await;
        node.set_caught_up(Ok(()));
        if let Some(reason) = node.take_missed() {
            // The node may have missed another change while it was catching up.
            node.set_caught_up(Err(reason));
            continue;
        }
        tracing::info!(members = ?node.members().keys().collect::<Vec<_>>(), "users: caught up");
        if !node.config.is_clustered() {
            // A single node makes all changes itself, so a pause or a full disk cannot make it miss one.
            return;
        }
        let reason = keep_looking(&node).await;
        tracing::warn!(%reason, "users: this node refuses logins until it has caught up");
        node.set_caught_up(Err(reason));
        sleep(LOOK_EVERY).await;
    }
}

async fn recover(node: &Node, proposer: &Proposer) -> Result<(), NotReady> {
    let marks = node.standing.marks();
    match catch_up(node).await {
        Ok(()) => recovery::finish(node, proposer, marks).await,
        Err(reason) if marks.abstains && !marks.is_diverged => Err(NotReady::Abstaining(Box::new(reason))),
        Err(reason) => Err(reason),
    }
}

async fn catch_up(node: &Node) -> Result<(), NotReady> {
    node.raft()?;
    if node.members().is_empty() {
        return form(node).await;
    }
    if let Some(reason) = not_the_only_one(node).await {
        return Err(reason);
    }
    if let Some(reason) = comparison::open_conflict(node, &node.observe()) {
        return Err(reason);
    }
    match apply_all(node).await {
        Err(reason) => {
            // A refusal comes at once, and a node that does not respond must not hold this one up.
            let greeted = timeout(TRY_EVERY, greet(node)).await.unwrap_or_default();
            Err(with_refusal(reason, &greeted))
        }
        Ok(()) => Ok(()),
    }
}

/// Waits until this node has applied all that was acknowledged before.
async fn apply_all(node: &Node) -> Result<(), NotReady> {
    let index = read_index_from_leader(node).await.map_err(|error| match error {
        ReadIndexError::NotMember => not_a_member(node),
        ReadIndexError::NoQuorum => NotReady::NoQuorum,
        ReadIndexError::NotLeader => NotReady::NoLeader,
    })?;
    apply_up_to(node, index).await
}

async fn apply_up_to(node: &Node, index: u64) -> Result<(), NotReady> {
    timeout(APPLY, node.progress.wait_applied(index))
        .await
        .map_err(|_| NotReady::CatchingUp { applied: node.progress.applied_index(), needed: index })
}

/// Like [`apply_all`], but waits through an election.
pub(crate) async fn up_to_date(node: &Node) -> Result<(), NotReady> {
    if !node.config.is_clustered() {
        // A single node applies a change before it acknowledges it.
        return Ok(());
    }
    let until = Instant::now() + LEADER_WAIT;
    let mut pause = LEADER_PAUSE_MIN;
    loop {
        match node.read_rounds.join(apply_all(node)).await {
            Err(_) if Instant::now() < until => sleep(pause).await,
            outcome => return outcome,
        }
        pause = TRY_EVERY.min(2 * pause);
    }
}

async fn read_index_from_leader(node: &Node) -> Result<u64, ReadIndexError> {
    let barrier = node.read_barrier.index();
    let index = request_read_index(node).await?;
    node.read_barrier.lower(barrier, index);
    Ok(index)
}

async fn request_read_index(node: &Node) -> Result<u64, ReadIndexError> {
    let metrics = node.metrics().ok_or(ReadIndexError::NotLeader)?;
    if is_leader(&metrics) {
        // A leader always passes the check for membership, so any error means that it has no quorum.
        return read_index(node, (node.id(), node.incarnation())).await.map_err(|_| ReadIndexError::NoQuorum);
    }
    // A removed node gets no more heartbeats, so it may know no leader. It then asks every member, and the leader responds.
    let mut asked = node.other_members();
    // A leader that has removed itself still names itself as the leader, so it too asks every member.
    if let Some(leader) = metrics.current_leader.filter(|leader| *leader != node.id()) {
        asked.retain(|id, _| *id == leader);
    }
    let responses = join_all(asked.into_iter().map(|(id, member)| async move {
        let reply = node.network.call(id, Some(member.incarnation), Call::ReadIndex, READ_INDEX).await;
        match reply {
            Ok(Reply::ReadIndex(result)) => Some(result),
            _ => None,
        }
    }));
    let mut worst = ReadIndexError::NotLeader;
    for response in responses.await.into_iter().flatten() {
        match response {
            Ok(_) | Err(ReadIndexError::NotMember) => {
                node.is_removed.store(response.is_err(), Ordering::Release);
                return response;
            }
            Err(ReadIndexError::NoQuorum) => worst = ReadIndexError::NoQuorum,
            Err(ReadIndexError::NotLeader) => {}
        }
    }
    Err(worst)
}

/// Detects another configured node with its own user directory, if this node considers itself the only member.
async fn not_the_only_one(node: &Node) -> Option<NotReady> {
    if !node.config.is_clustered() || node.members().len() > 1 {
        return None;
    }
    let mine = (node.id(), node.incarnation());
    let other = greet(node).await.into_iter().find_map(|(id, hello)| match hello {
        Ok(hello) => (!hello.members.is_empty() && !hello.members.contains(&mine)).then_some(hello.node),
        Err(error) => is_other_cluster(&error).then_some(id),
    })?;
    Some(NotReady::SecondDirectory { other })
}

fn is_other_cluster(error: &PeerError) -> bool {
    matches!(error, PeerError::Unreachable(text) if Misdirected::OtherCluster.is_in(text))
}

/// The response of each other configured node to `Hello`.
type Greeted = BTreeMap<NodeId, Result<Hello, PeerError>>;

/// Sends `Hello` to all other configured nodes.
async fn greet(node: &Node) -> Greeted {
    let others = node.config.nodes.keys().copied().filter(|id| *id != node.id());
    let greeted = others.map(|id| async move {
        match node.network.call(id, None, Call::Hello, HELLO).await {
            Ok(Reply::Hello(hello)) => (id, Ok(hello)),
            Ok(_) => (id, Err(PeerError::Refused("unexpected response".into()))),
            Err(error) => (id, Err(error)),
        }
    });
    join_all(greeted).await.into_iter().collect()
}

/// Adds the first node that refuses this node's calls, such as for a wrong token, to a reason.
fn with_refusal(reason: NotReady, greeted: &Greeted) -> NotReady {
    let refusal = greeted.iter().find_map(|(id, hello)| match hello {
        Err(error) if matches!(error, PeerError::Refused(_)) || is_other_cluster(error) => Some((*id, error.clone())),
        _ => None,
    });
    match refusal {
        Some((node, source)) => NotReady::RefusedByPeer { reason: Box::new(reason), node, source },
        None => reason,
    }
}

async fn form(node: &Node) -> Result<(), NotReady> {
    let greeted = greet(node).await;
    identity::note_greeted(node, greeted.values().flatten());
    let me = node.id();
    for hello in greeted.values().flatten() {
        match hello.members.iter().find(|(id, _)| *id == me) {
            Some((_, incarnation)) if *incarnation == node.incarnation() => {
                return Err(NotReady::AwaitingLeader);
            }
            Some(_) => return Err(NotReady::LostData { node: me, url: own_url(node) }),
            None if !hello.members.is_empty() => return Err(not_a_member(node)),
            None => {}
        }
    }
    let missing: Vec<NodeId> = greeted.iter().filter(|(_, hello)| hello.is_err()).map(|(id, _)| *id).collect();
    if !missing.is_empty() {
        return Err(with_refusal(NotReady::NodesMissing { nodes: missing }, &greeted));
    }
    if let Some((id, hello)) =
        greeted.iter().find_map(|(id, h)| h.as_ref().ok().filter(|h| h.node != *id).map(|h| (id, h)))
    {
        return Err(NotReady::WrongAddress { configured: *id, found: hello.node });
    }
    if me != node.config.founder {
        return Err(NotReady::AwaitingFounder { founder: node.config.founder });
    }
    let raft = node.raft()?;
    // An earlier call may have formed the cluster already, and openraft refuses a second `initialize`.
    if raft.is_initialized().await.map_err(|fatal| NotReady::Raft(Box::new(fatal)))? {
        return Err(NotReady::Electing);
    }
    let greeted = greeted.into_values().flatten().chain([hello(node)]);
    let members: BTreeMap<NodeId, Member> = greeted
        .map(|hello| {
            let url = node.config.nodes.get(&hello.node).cloned().unwrap_or_default();
            (hello.node, Member { url, incarnation: hello.incarnation })
        })
        .collect();
    tracing::info!(members = ?members.keys().collect::<Vec<_>>(), "users: forming the cluster");
    raft.initialize(members).await.map_err(|error| NotReady::Formation(Box::new(error)))?;
    node.signals.request_review();
    Err(NotReady::Electing)
}

pub(super) fn not_a_member(node: &Node) -> NotReady {
    let url = own_url(node);
    match node.members().is_empty() {
        true => NotReady::NotAdded { node: node.id(), url },
        false => NotReady::Removed { node: node.id(), url },
    }
}

/// This node's API as the operator would type it into a command.
fn own_url(node: &Node) -> String {
    node.config.nodes.get(&node.id()).map_or("URL", String::as_str).to_owned()
}

/// Tells the others that this node is back, so that they wait for it again when a user changes.
async fn announce(node: &Node) {
    let told = node.other_members().into_iter().map(|(id, member)| async move {
        // A member that misses this call finds the node with its periodic `Hello`.
        let _ = node.network.call(id, Some(member.incarnation), Call::Announce, HELLO).await;
    });
    join_all(told).await;
}

/// Monitors a ready node, and returns the reason when it must stop serving. It also calls unreachable members, to
/// notice their return.
async fn keep_looking(node: &Node) -> NotReady {
    let mut asked = Instant::now();
    let mut lags_since = None;
    loop {
        sleep_to_tick(LOOK_EVERY).await;
        if let Some(reason) = node.take_missed() {
            return reason;
        }
        lags_since = node.lacks_acknowledged_change().then(|| lags_since.unwrap_or_else(Instant::now));
        if lags_since.is_some_and(|since: Instant| since.elapsed() >= LAG_LIMIT) {
            return NotReady::SlowDisk { write_time: node.progress.disk.delay() };
        }
        // Nobody tells a node that it was removed, or that it no longer receives committed entries, so it has to ask.
        let is_leaderless = node.metrics().is_none_or(|metrics| metrics.current_leader.is_none());
        if is_leaderless || asked.elapsed() >= ASK_EVERY {
            asked = Instant::now();
            if let Some(reason) = is_behind(node).await {
                return reason;
            }
        }
        let unreached = node
            .other_members()
            .into_iter()
            .filter(|(id, _)| matches!(node.network.peers.reachability(*id), Reachability::Unreachable { .. }));
        let called = unreached.map(|(id, member)| async move {
            // The network layer records whether the member was reachable.
            let _ = node.network.call(id, Some(member.incarnation), Call::Hello, HELLO).await;
        });
        join_all(called).await;
        if !node.members().contains_key(&node.id()) {
            return not_a_member(node);
        }
        if let Some(reason) = not_the_only_one(node).await {
            return reason;
        }
    }
}

/// Returns a reason to stop serving if the leader reports changes that this node cannot apply, or that it is not a
/// member. Without a quorum no change can be made, so the node keeps serving.
async fn is_behind(node: &Node) -> Option<NotReady> {
    match read_index_from_leader(node).await {
        Ok(index) => apply_up_to(node, index).await.err(),
        Err(ReadIndexError::NotMember) => Some(not_a_member(node)),
        Err(ReadIndexError::NoQuorum | ReadIndexError::NotLeader) => None,
    }
}
