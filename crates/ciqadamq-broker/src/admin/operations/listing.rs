//! Finds one page of sessions in the replica.

use ciqadamq_core::jwt::redact;
use ciqadamq_core::{Page, SessionDetails, SessionInfo, SessionQuery};
use ciqadamq_session_state::{Millis, Session, State};

use crate::base::env::AMQP_LISTENER;
use crate::replica::Replica;
use crate::replica::view::View;

/// The most sessions of one owner that are sorted under the replica's lock. If the owner has more, a scan finds them
/// instead.
const SORTED_MAX: usize = 2000;
/// The most sessions or topics that one page of the REST API looks at.
pub(crate) const VISITS_MAX: usize = 50_000;

pub(crate) struct Search<'a> {
    pub(crate) query: &'a SessionQuery,
    pub(crate) online: Option<bool>,
    /// The page ends after this many sessions, whether they match or not.
    pub(crate) visits_max: usize,
}

impl Search<'_> {
    pub(crate) async fn run(&self, replica: &Replica) -> Page<SessionDetails> {
        let mut page = match replica.read(|state| self.by_owner(state)) {
            Some(found) => Page::new(found, None),
            None => self.scan(replica).await,
        };
        // The search takes one session more than the limit, to find out whether there is a further page.
        if page.items.len() > self.query.limit {
            page.items.truncate(self.query.limit);
            page.next = page.items.last().map(|last| last.info.clientid.clone());
        }
        // Recount the queued messages with the state, because a session's own count leaves out the waiting broadcasts.
        for SessionDetails { info, .. } in &mut page.items {
            let queued = replica.read(|state| Some(state.queued(state.session(&info.clientid)?)));
            info.queued = queued.unwrap_or(info.queued);
        }
        page
    }

    fn by_owner(&self, state: &State) -> Option<Vec<SessionDetails>> {
        let mut found: Vec<&Session> = match &self.query.username {
            Some(username) => state.sessions_with_username(username).take(SORTED_MAX + 1).collect(),
            None => state.sessions_with_userid(self.query.userid.as_ref()?).take(SORTED_MAX + 1).collect(),
        };
        (found.len() <= SORTED_MAX).then(|| {
            found.retain(|session| self.matches(session));
            found.sort_unstable_by(|a, b| a.client_id.cmp(&b.client_id));
            found.into_iter().take(self.query.limit.saturating_add(1)).map(describe).collect()
        })
    }

    async fn scan(&self, replica: &Replica) -> Page<SessionDetails> {
        let SessionQuery { prefix, after, limit, .. } = self.query;
        let mut page = Page::new(Vec::new(), None);
        // The scan starts after the prefix, which may itself be a Client Identifier.
        let first = replica.read(|state| state.session(prefix).filter(|session| self.matches(session)).map(describe));
        page.items.extend(first);
        let mut visits = 0;
        let visit = |session: &Session| {
            if page.items.len() > *limit || !session.client_id.starts_with(prefix) {
                return false;
            }
            if self.matches(session) {
                page.items.push(describe(session));
            }
            visits += 1;
            if visits == self.visits_max {
                page.next = Some(session.client_id.to_string());
            }
            page.next.is_none()
        };
        replica.scan(after.as_deref().unwrap_or_default().max(prefix), visit).await;
        page
    }

    fn matches(&self, session: &Session) -> bool {
        let Session { client_id, owner, .. } = session;
        let query = self.query;
        client_id.starts_with(&query.prefix)
            && query.after.as_deref().is_none_or(|after| **client_id > *after)
            && query.username.as_deref().is_none_or(|wanted| *owner.username == *wanted)
            && query.userid.as_deref().is_none_or(|wanted| owner.userid.as_deref() == Some(wanted))
            && self.online.is_none_or(|wanted| session.connection().is_some() == wanted)
    }
}

fn describe(session: &Session) -> SessionDetails {
    let view = View::brief(session);
    let connect = view.info();
    let mut details = SessionDetails::from(SessionInfo {
        clientid: view.client_id.into(),
        username: redact(&view.owner.username).into(),
        userid: view.owner.userid.map(Into::into),
        node: view.node,
        online: view.is_online,
        address: connect.id().remote_addr.map(|address| address.to_string()),
        protocol: if connect.id().lid == AMQP_LISTENER { ciqadamq_core::AMQP_PROTOCOL } else { connect.proto_ver() },
        connected_at: connect.id().create_time.min(view.since),
        disconnected_at: (!view.is_online).then_some(view.since),
        subscriptions: session.subscriptions.len(),
        queued: view.counts.0,
        inflight: view.counts.1,
    });
    details.keep_alive_secs = Some(connect.keep_alive());
    details.session_expiry_secs = Some(session.expiry_secs);
    details.expires_at = Some(session.expires_at()).filter(|at| *at < Millis::MAX);
    details
}
