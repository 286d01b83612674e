//! Finds one page of sessions in the replica.

use ciqadamq_core::{SessionInfo, SessionQuery};
use ciqadamq_session_state::{Session, State};

use crate::replica::Replica;
use crate::view::View;

/// An owner's sessions are sorted under the replica's lock. With more than this, a scan finds them instead.
const SORTED_MAX: usize = 2000;

pub(crate) async fn find_sessions(replica: &Replica, query: &SessionQuery) -> Vec<SessionInfo> {
    if let Some(page) = replica.read(|state| by_owner(state, query)) {
        return page;
    }
    let mut page = Vec::new();
    let mut collect = |session: &Session| {
        page.extend((page.len() < query.limit && matches(session, query)).then(|| info(session)));
        page.len() < query.limit && session.client_id.starts_with(&query.prefix)
    };
    // The scan starts after the prefix, which may itself be a Client Identifier.
    replica.read(|state| state.session(&query.prefix).map(&mut collect));
    replica.scan(query.after.as_deref().unwrap_or_default().max(&query.prefix), collect).await;
    page
}

fn by_owner(state: &State, query: &SessionQuery) -> Option<Vec<SessionInfo>> {
    let mut found: Vec<&Session> = match &query.username {
        Some(username) => state.sessions_with_username(username).take(SORTED_MAX + 1).collect(),
        None => state.sessions_with_userid(query.userid.as_ref()?).take(SORTED_MAX + 1).collect(),
    };
    (found.len() <= SORTED_MAX).then(|| {
        found.retain(|session| matches(session, query));
        found.sort_unstable_by(|a, b| a.client_id.cmp(&b.client_id));
        found.into_iter().take(query.limit).map(info).collect()
    })
}

fn matches(Session { client_id, owner, .. }: &Session, query: &SessionQuery) -> bool {
    client_id.starts_with(&query.prefix)
        && query.after.as_deref().is_none_or(|after| **client_id > *after)
        && query.username.as_deref().is_none_or(|wanted| *owner.username == *wanted)
        && query.userid.as_deref().is_none_or(|wanted| owner.userid.as_deref() == Some(wanted))
}

fn info(session: &Session) -> SessionInfo {
    let view = View::brief(session);
    let connect = view.info();
    SessionInfo {
        clientid: view.client_id.into(),
        username: view.owner.username.into(),
        userid: view.owner.userid.map(Into::into),
        node: view.node,
        online: view.is_online,
        address: connect.id().remote_addr.map(|address| address.to_string()),
        protocol: connect.proto_ver(),
        connected_at: connect.id().create_time.min(view.since),
        disconnected_at: (!view.is_online).then_some(view.since),
        subscriptions: session.subscriptions.len(),
        queued: view.counts.0,
        inflight: view.counts.1,
    }
}
