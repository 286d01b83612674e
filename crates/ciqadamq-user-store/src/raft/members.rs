//! Adds and removes members. Any member accepts the request and forwards it to the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_consensus::{CAUGHT_UP_WITHIN, matched_index};
use ciqadamq_core::{MembersError, NodeId};
use openraft::ChangeMembers;
use tokio::time::{Instant, sleep, timeout};

use super::formation::not_a_member;
use super::node::{Node, is_leader};
use super::types::{Call, ChangeError, Incarnation, Member, Raft, Reply};

/// The timeout of a `Hello` call.
const HELLO: Duration = Duration::from_secs(2);
/// How long a request waits for a new node to catch up. Repeating the request resumes the wait.
const CATCH_UP: Duration = Duration::from_secs(10);
/// How long to wait for a membership change to commit.
const AGREE: Duration = Duration::from_secs(5);
/// How long to wait for an election if there is no leader.
const LEADER_WAIT: Duration = Duration::from_secs(5);
const LEADER_POLL: Duration = Duration::from_millis(50);
/// The total time limit of a forwarded request. It is shorter than the API's request timeout.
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

/// A leader that responds, or `None` for this node. Waits for an election, until which openraft names a leader that
/// is dead or has been removed.
async fn leader(node: &Node) -> Result<Option<NodeId>, MembersError> {
    node.raft().map_err(|error| MembersError::Unavailable(error.to_string()))?;
    let elected = async {
        loop {
            match node.metrics().and_then(|metrics| metrics.current_leader).filter(|id| node.member(*id).is_some()) {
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
    // Only one change runs at a time. A concurrent one is refused.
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
        change_members(node, &raft, change, true).await?;
    }
    catch_up(&raft, id, hello.incarnation).await?;
    if raft.metrics().borrow().membership_config.voter_ids().any(|voter| voter == id) {
        return Ok(());
    }
    change_members(node, &raft, ChangeMembers::AddVoterIds(BTreeSet::from([id])), true).await
}

/// Allows only a configured address. A call carries the node credential, which gives access to the password hashes and
/// which the caller of this API need not have.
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
    change_members(node, &raft, change, false).await?;
    // The removed node no longer learns of deleted users, so tell it now. It would otherwise accept logins for a few
    // more seconds.
    if id == node.id() {
        node.miss(not_a_member(node));
    } else if let Err(error) = node.network.call(id, Some(member.incarnation), Call::Removed, HELLO).await {
        tracing::info!(node = id, %error, "could not notify the removed node");
    }
    Ok(())
}

/// Refuses a removal that would leave no reachable majority. The cluster could then neither change users nor add the
/// node again.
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

/// Waits up to [`AGREE`] for a membership change to commit.
async fn change_members(
    node: &Node,
    raft: &Raft,
    change: ChangeMembers<NodeId, Member>,
    retain: bool,
) -> Result<(), ChangeError> {
    // A leader that has removed itself leads until the next election, and openraft panics if it changes the members.
    let id = node.id();
    if raft.with_raft_state(move |state| state.membership_state.effective().get_node(&id).is_some()).await != Ok(true) {
        return Err(ChangeError::Unavailable("the leader changed; try again".into()));
    }
    match timeout(AGREE, raft.change_membership(change, retain)).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(error)) => Err(ChangeError::Unavailable(format!("could not change the membership: {error}"))),
        Err(_) => Err(ChangeError::Unavailable(
            "no quorum of the members agreed in time; check `ciqadamq cluster status` before trying again".into(),
        )),
    }
}
