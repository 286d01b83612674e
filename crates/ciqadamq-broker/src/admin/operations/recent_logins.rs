//! Gathers a person's recent clients and refused logins from the sessions and from the records of all nodes.
//!
//! A refused login has no userid, and its user name may be a mistyped password. So the search starts from what is known
//! to be the person's, the user names and the client ids, and shows no other name.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashSet};

use ciqadamq_core::{
    FailedLogin, NodeId, OperationError, Operations as _, RecentClient, RecentLogins, RefusedLogin, SessionInfo,
    SessionQuery, UserId, excerpt,
};
use futures::future::{join, join_all, try_join_all};

use crate::admin::connections::Connections;
use crate::admin::operations::listing::Search;
use crate::admin::operations::responder::Findings;
use crate::base::recorder::refusals_under_other_names;
use crate::delivery::cluster::surveys::Call;
use crate::replica::SKEW_TOLERATED;

/// The most clients, and the most refused logins, in a response.
const LISTED_MAX: usize = 10;
/// The most user names that are looked up. Each takes a call to every node.
const NAMES_MAX: usize = 20;
/// The most sessions from which the latest are chosen.
const SESSIONS_MAX: usize = 1000;

pub(super) async fn list(connections: &Connections, userid: &UserId) -> Result<RecentLogins, OperationError> {
    let (mut clients, mut unreachable) = clients(connections, userid.as_str()).await;
    let names = usernames(connections, userid, &clients)?;
    // The log records an erasure as a logout. A node that has missed the erasure may still have its records.
    let logout = connections.sessions().replica().read(|state| state.restriction(userid.as_str()).logged_out_at);
    let is_shown = |at: i64| logout.is_none_or(|logout| at > logout + SKEW_TOLERATED);
    clients.retain(|client| client.is_online || is_shown(client.at));
    clients.truncate(LISTED_MAX);

    let by_name = try_join_all(names.iter().map(|name| connections.failed_logins(name)));
    let by_client = join_all(clients.iter().map(|client| under_other_names(connections, &client.client_id, &names)));
    let (by_name, by_client) = join(by_name, by_client).await;
    let mut refused: Vec<_> =
        by_client.into_iter().flatten().map(|login| RefusedLogin { username: None, login }).collect();
    for (name, found) in names.iter().zip(by_name?) {
        refused.extend(found.logins.into_iter().map(|login| RefusedLogin { username: Some(name.clone()), login }));
        unreachable.extend(found.unreachable);
    }
    refused.retain(|refusal| is_shown(refusal.login.at));
    refused.sort_by_key(|refusal| Reverse(refusal.login.at));
    refused.truncate(LISTED_MAX);
    Ok(RecentLogins { clients, refused, unreachable: unreachable.into_iter().collect() })
}

/// Removes the records of an erased person's clients on all nodes.
pub(super) async fn forget(connections: &Connections, userid: &UserId) {
    connections.env().recorder().forget_userid(userid.as_str());
    // A node that misses this call keeps its records in memory, and `list` hides them.
    connections.surveys().ask_others::<()>(&Call::ForgetUserid(userid.to_string())).await;
}

/// The connected clients come first, and then the others by the time at which they left.
async fn clients(connections: &Connections, userid: &str) -> (Vec<RecentClient>, BTreeSet<NodeId>) {
    let query = SessionQuery { userid: Some(userid.into()), limit: SESSIONS_MAX, ..SessionQuery::default() };
    let (sessions, (others, unreachable)) = join(
        connections.search(Search { query: &query, online: None, visits_max: usize::MAX }),
        connections.surveys().ask_others::<Vec<RecentClient>>(&Call::PastClients(userid.into())),
    )
    .await;
    let mut clients = connections.env().recorder().past_clients(userid);
    clients.extend(others.into_iter().flatten());
    clients.extend(sessions.items.into_iter().map(|session| of_session(session.info)));
    // A node's record and the session give slightly different times for one disconnect. Only the record has the reason.
    let lead = |client: &RecentClient| if client.disconnect_code.is_some() { SKEW_TOLERATED } else { 0 };
    clients.sort_by_key(|client| Reverse((client.is_online, client.at + lead(client))));
    let mut seen = HashSet::new();
    clients.retain(|client| seen.insert(client.client_id.clone()));
    (clients, unreachable.into_iter().collect())
}

fn of_session(session: SessionInfo) -> RecentClient {
    RecentClient {
        client_id: excerpt(&session.clientid).into(),
        username: session.username,
        is_online: session.online,
        at: session.disconnected_at.filter(|_| !session.online).unwrap_or(session.connected_at),
        disconnect_code: None,
    }
}

/// The names of the latest clients, and of the built-in users. An external user's name is often its userid.
fn usernames(
    connections: &Connections,
    userid: &UserId,
    clients: &[RecentClient],
) -> Result<Vec<String>, OperationError> {
    let owners = connections.started()?.owners();
    let is_free = owners.find_account(userid.as_str())?.is_none();
    let of_clients = clients.iter().map(|client| client.username.clone()).filter(|name| !name.is_empty());
    let names = of_clients.chain(is_free.then(|| userid.to_string())).chain(owners.usernames_of(userid, NAMES_MAX));
    let mut seen = HashSet::new();
    Ok(names.filter(|name| seen.insert(name.clone())).take(NAMES_MAX).collect())
}

/// The refusals of one of the person's clients that has sent none of the person's names.
async fn under_other_names(connections: &Connections, client_id: &str, names: &[String]) -> Option<FailedLogin> {
    let (others, _) = connections.surveys().ask_others::<Findings>(&Call::Diagnose(client_id.into())).await;
    let own = connections.env().recorder().history_of(client_id);
    refusals_under_other_names(others.into_iter().map(|findings| findings.history).chain([own]), client_id, names)
}
