//! Nodes taken in and out. Any member takes the order and hands it to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::{CAUGHT_UP_WITHIN, matched_index};
use ciqadamq_core::{MembersError, NodeId};
use openraft::ChangeMembers;
use openraft::error::ClientWriteError;
use tokio::time::{Instant, sleep, timeout};

use super::formation::not_a_member;
use super::node::{Node, is_leader};
use super::types::{Call, ChangeError, Incarnation, Member, Raft, RaftError, Reply};

/// Time for the new node to say who it is.
const HELLO: Duration = Duration::from_secs(2);
/// How long a new node may take to catch up before the order is answered; repeating it goes on from there.
const CATCH_UP: Duration = Duration::from_secs(10);
/// How long a change of the members may take to be agreed on.
const AGREE: Duration = Duration::from_secs(5);
/// For a leader to be elected, when none leads.
const LEADER_WAIT: Duration = Duration::from_secs(5);
const LEADER_POLL: Duration = Duration::from_millis(50);
/// For the whole, when another node leads. Shorter than the time limit of a request.
const FORWARDED: Duration = Duration::from_secs(18);

pub(crate) async fn add(node: &Arc<Node>, id: NodeId, url: &str) -> Result<(), MembersError> {
    let until = Instant::now() + FORWARDED;
    match leader(node).await? {
        None => add_as_leader(node, id, url).await.map_err(Into::into),
        Some(leader) => forward(node, leader, Call::AddMember(id, url.to_owned()), until).await,
    }
}

pub(crate) async fn remove(node: &Arc<Node>, id: NodeId) -> Result<(), MembersError> {
    let until = Instant::now() + FORWARDED;
    match leader(node).await? {
        None => remove_as_leader(node, id).await.map_err(Into::into),
        Some(leader) => forward(node, leader, Call::RemoveMember(id), until).await,
    }
}

/// A leader that responds, or `None` for this node. Waits for an election, until which openraft names the dead leader.
async fn leader(node: &Node) -> Result<Option<NodeId>, MembersError> {
    node.raft().map_err(|error| MembersError::Unavailable(error.to_string()))?;
    let elected = async {
        loop {
            match node.metrics().and_then(|metrics| metrics.current_leader) {
                Some(leader) if leader == node.id() => return None,
                Some(leader) if responds(node, leader).await => return Some(leader),
                _ => sleep(LEADER_POLL).await,
            }
        }
    };
    timeout(LEADER_WAIT, elected)
        .await
        .map_err(|_| MembersError::Unavailable("the cluster has no leader; a quorum of the members must be up".into()))
}

async fn responds(node: &Node, id: NodeId) -> bool {
    let incarnation = node.member(id).map(|member| member.incarnation);
    id == node.id() || node.network.call(id, incarnation, Call::Hello, HELLO).await.is_ok()
}

async fn forward(node: &Node, leader: NodeId, call: Call, until: Instant) -> Result<(), MembersError> {
    let incarnation = node.member(leader).map(|member| member.incarnation);
    let left = until.saturating_duration_since(Instant::now());
    match node.network.call(leader, incarnation, call, left).await {
        Ok(Reply::Members(result)) => result.map_err(Into::into),
        Ok(_) => Err(MembersError::Unavailable(format!("unexpected response from node {leader}"))),
        Err(error) => Err(MembersError::Unavailable(format!(
            "node {leader} (the leader): {error}; check `ciqadamq cluster status` before trying again"
        ))),
    }
}

impl From<ChangeError> for MembersError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Refused(text) => Self::Refused(text),
            ChangeError::Unavailable(text) => Self::Unavailable(text),
        }
    }
}

fn refused<T>(text: String) -> Result<T, ChangeError> {
    Err(ChangeError::Refused(text))
}

pub(crate) async fn add_as_leader(node: &Node, id: NodeId, url: &str) -> Result<(), ChangeError> {
    // One at a time; a second one is told, not queued.
    let Ok(_one) = node.changing.try_lock() else {
        return Err(ChangeError::Unavailable("a membership change is already in progress; try again".into()));
    };
    may_be_called(node, id, url)?;
    let hello = match node.network.call_at(url, Call::Hello, HELLO).await {
        Ok(Reply::Hello(hello)) => hello,
        Ok(_) => return refused(format!("the server at {url} is not a broker node")),
        Err(error) => return Err(ChangeError::Unavailable(format!("the node at {url}: {error}"))),
    };
    if hello.node != id {
        return refused(format!(
            "the node at {url} is node {}, not node {id}; check cluster.node_id there",
            hello.node
        ));
    }
    let known = node.member(id);
    match &known {
        Some(member) if member.incarnation == hello.incarnation => {}
        Some(_) => {
            return refused(format!(
                "node {id} is a member with another data directory; remove it first: ciqadamq cluster remove {id}"
            ));
        }
        None if !hello.members.is_empty() => {
            return refused(format!(
                "node {id} has users of its own, from another cluster or an earlier membership, which would be lost; \
                 move `users` in its data directory aside, restart it, and try again"
            ));
        }
        None => {}
    }
    let raft = node.raft().map_err(|error| ChangeError::Unavailable(error.to_string()))?;
    if known.is_none() {
        let member = Member { url: url.to_owned(), incarnation: hello.incarnation };
        let change = ChangeMembers::AddNodes(BTreeMap::from([(id, member)]));
        agreed(raft.change_membership(change, true)).await?;
    }
    catch_up(&raft, id, hello.incarnation).await?;
    if raft.metrics().borrow().membership_config.voter_ids().any(|voter| voter == id) {
        return Ok(());
    }
    agreed(raft.change_membership(ChangeMembers::AddVoterIds(BTreeSet::from([id])), true)).await
}

/// The nodes' credential opens the password hashes, and whoever may change members need not have it: it is sent only to
/// where the configuration says that a node is.
fn may_be_called(node: &Node, id: NodeId, url: &str) -> Result<(), ChangeError> {
    match node.config.nodes.get(&id) {
        Some(configured) if configured.trim_end_matches('/') == url.trim_end_matches('/') => Ok(()),
        Some(configured) => refused(format!(
            "node {id} is configured at {configured}; give that address, or correct cluster.node_api_addrs"
        )),
        None if !node.config.is_clustered() => {
            refused("this node is configured as a single node; set cluster.enabled and list all nodes".into())
        }
        None => refused(format!(
            "node {id} is not in the configuration of node {}; list it in [cluster] on all nodes, and restart them one by one",
            node.id()
        )),
    }
}

async fn catch_up(raft: &Raft, id: NodeId, incarnation: Incarnation) -> Result<(), ChangeError> {
    let until = Instant::now() + CATCH_UP;
    loop {
        let (last, matched) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow();
            if metrics.replication.is_none() {
                return Err(ChangeError::Unavailable("the leader changed; try again".into()));
            }
            let is_same = metrics
                .membership_config
                .membership()
                .get_node(&id)
                .is_some_and(|member| member.incarnation == incarnation);
            let matched = matched_index(&metrics, id);
            (metrics.last_log_index.unwrap_or(0), matched.filter(|_| is_same))
        };
        if matched.is_some_and(|matched| matched + CAUGHT_UP_WITHIN >= last) {
            return Ok(());
        }
        if Instant::now() >= until {
            let at = matched.map_or("nothing".into(), |matched| format!("entry {matched} of {last}"));
            return Err(ChangeError::Unavailable(format!(
                "node {id} is catching up and has received {at}; try again later"
            )));
        }
        sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) async fn remove_as_leader(node: &Node, id: NodeId) -> Result<(), ChangeError> {
    let Ok(_one) = node.changing.try_lock() else {
        return Err(ChangeError::Unavailable("a membership change is already in progress; try again".into()));
    };
    let Some(member) = node.member(id) else { return refused(format!("node {id} is not a member")) };
    let raft = node.raft().map_err(|error| ChangeError::Unavailable(error.to_string()))?;
    let voters: BTreeSet<NodeId> = raft.metrics().borrow().membership_config.voter_ids().collect();
    if voters.len() == 1 && voters.contains(&id) {
        return refused(format!("node {id} is the only voting member; removing it would lose all users"));
    }
    if !node.metrics().as_ref().is_some_and(is_leader) {
        return Err(ChangeError::Unavailable("the leader changed; try again".into()));
    }
    if voters.contains(&id) {
        leaves_a_majority(node, &voters, id).await?;
    }
    let ids = BTreeSet::from([id]);
    let change = if voters.contains(&id) { ChangeMembers::RemoveVoters(ids) } else { ChangeMembers::RemoveNodes(ids) };
    agreed(raft.change_membership(change, false)).await?;
    // From now on it does not hear who is deleted. By itself it finds out within seconds, and lets clients in until then.
    if id == node.id() {
        node.miss(not_a_member(node));
    } else if let Err(error) = node.network.call(id, Some(member.incarnation), Call::Removed, HELLO).await {
        tracing::info!(node = id, %error, "could not notify the removed node");
    }
    Ok(())
}

/// Refuses to take a node out whose absence would leave members that cannot agree on anything: neither on users, nor on taking it in again.
async fn leaves_a_majority(node: &Node, voters: &BTreeSet<NodeId>, id: NodeId) -> Result<(), ChangeError> {
    let left: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != id).collect();
    let answers = left.iter().map(|voter| async move { (*voter, responds(node, *voter).await) });
    let answers = futures::future::join_all(answers).await;
    let silent: Vec<NodeId> = answers.into_iter().filter(|(_, answers)| !answers).map(|(voter, _)| voter).collect();
    if left.len() - silent.len() > left.len() / 2 {
        return Ok(());
    }
    refused(format!(
        "without node {id} the members are {left:?}, of which {silent:?} do not respond: no client could connect and \
         no user could be changed; start those nodes first, or, if one of them is the lost node, remove that one"
    ))
}

/// Waits until a quorum has a change of the members, with a limit.
async fn agreed<T>(
    change: impl Future<Output = Result<T, RaftError<ClientWriteError<NodeId, Member>>>>,
) -> Result<(), ChangeError> {
    match timeout(AGREE, change).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(ChangeError::Unavailable(format!("could not change the membership: {error}"))),
        Err(_) => Err(ChangeError::Unavailable(
            "no quorum of the members agreed in time; check `ciqadamq cluster status` before trying again".into(),
        )),
    }
}
