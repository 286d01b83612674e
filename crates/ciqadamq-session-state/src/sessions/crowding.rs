//! Keeps the sessions to a part of the store's memory, so that they cannot crowd out the messages.
//!
//! A web app that takes a new Client Identifier at each page load leaves a session behind each time. Under
//! [`Overflow::DropOldest`], such sessions give way to new ones. Otherwise the new session is refused.

use std::collections::BTreeSet;

use super::index::with_key;
use super::lifecycle::end;
use super::session::Role;
use crate::apply::Apply;
use crate::state::Index;
use crate::store::session_charge;
use crate::types::mix;
use crate::{Attach, EndReason, Overflow, Refusal, Session, SessionId, SubscriptionKey};

/// A user keeps this many sessions in any case.
const KEPT_SESSIONS: usize = 5;
/// A search looks at this many users, and at this many of each one's sessions, oldest first.
const USERS_SEARCHED: usize = 8;
const SESSIONS_SEARCHED: usize = 256;
/// The most sessions that end for one request.
const ENDED_MAX: usize = 64;

/// The keys of the userids with more than [`KEPT_SESSIONS`] sessions.
pub(crate) type CrowdedUsers = BTreeSet<u64>;

/// The memory of the sessions at which no further one is admitted, under this limit of the store's memory.
pub fn new_sessions_max(store_memory: u64) -> u64 {
    store_memory / 5 * 2
}

/// Makes room for the new session of a login. The backend is exempt, and so is a session that ends with its connection.
pub(super) fn admit_session(cx: &mut Apply<'_>, attach: &Attach, role: Role) -> Result<(), Refusal> {
    if attach.expiry_secs == 0 || role == Role::Superuser {
        return Ok(());
    }
    let charge = session_charge(&attach.client_id, &attach.owner, &attach.details.0);
    make_room(cx, charge, new_sessions_max(cx.limits.store_memory.configured_bytes()), None)
}

/// Makes room for a new subscription. Its limit is higher, so that a session that was just admitted can subscribe.
pub(super) fn admit_subscription(cx: &mut Apply<'_>, id: SessionId, key: &SubscriptionKey) -> Result<(), Refusal> {
    if cx
        .data
        .sessions
        .get(&id)
        .is_none_or(|session| !session.is_persistent || session.standing.role == Role::Superuser)
    {
        return Ok(());
    }
    make_room(cx, key.memory_bytes(), cx.limits.store_memory.configured_bytes() / 2, Some(id))
}

/// Follows a session that has been added to `Index::owners`, or removed from it.
pub(super) fn note_user(index: &mut Index, session: &Session) {
    if session.owner.userid.is_none() {
        return;
    }
    if with_key(&index.owners, session.user_key).nth(KEPT_SESSIONS).is_some() {
        index.crowded_users.edit().insert(session.user_key);
    } else {
        index.crowded_users.edit().remove(&session.user_key);
    }
}

/// A restore can leave the sessions far above their part. A request then ends only as many as it replaces.
fn make_room(cx: &mut Apply<'_>, charge: u64, limit: u64, requester: Option<SessionId>) -> Result<(), Refusal> {
    if limit == 0 {
        return Ok(());
    }
    let allowed = limit.max(cx.index.session_memory(cx.data));
    for _ in 0..=ENDED_MAX {
        if cx.index.session_memory(cx.data) + charge <= allowed {
            return Ok(());
        }
        let may_end = cx.data.settings.overflow == Overflow::DropOldest;
        let Some(id) = may_end.then(|| longest_absent(cx, requester)).flatten() else { break };
        end(cx, id, EndReason::Expired, true);
    }
    Err(Refusal::SessionsFull)
}

/// The session that has been offline longest, of some user who has many. The search begins at another user each time.
fn longest_absent(cx: &Apply<'_>, requester: Option<SessionId>) -> Option<SessionId> {
    let (users, start) = (&cx.index.crowded_users, mix(cx.data.last_id));
    users.range(start..).chain(users.range(..start)).take(USERS_SEARCHED).find_map(|user| {
        let ids = with_key(&cx.index.owners, *user).take(SESSIONS_SEARCHED).filter(|id| Some(*id) != requester);
        let sessions = ids.filter_map(|id| cx.data.sessions.get(&id));
        let absent = sessions.filter(|session| session.link.is_none() && session.limited_user().is_some());
        absent.map(|session| (session.since, session.id)).min().map(|(_, id)| id)
    })
}
