//! Keeps the sessions to a part of the store's memory, so that they cannot crowd out the messages.
//!
//! A web app that takes a new Client Identifier at each page load leaves a session behind each time. Under
//! [`Overflow::DropOldest`], such sessions give way to new ones. Otherwise the new session is refused.

use super::index::with_key;
use super::lifecycle::end;
use super::session::Role;
use crate::apply::Apply;
use crate::state::Data;
use crate::store::session_charge;
use crate::{Attach, EndReason, KEY_MEMORY, Overflow, Refusal, Session, SessionId, State};

/// A search looks at this many users, and at this many of each one's sessions, oldest first.
const USERS_SEARCHED: usize = 8;
const SESSIONS_SEARCHED: usize = 256;
/// The most sessions that end for a new one.
const ENDED_MAX: usize = 64;

/// The memory of the sessions at which no further one is admitted, under this limit of the store's memory.
pub fn new_sessions_max(store_memory: u64) -> u64 {
    store_memory / 5 * 2
}

/// The memory of the sessions at which no further subscription is admitted. Beside a full table of keys, that leaves the
/// messages a quarter.
fn subscriptions_max(data: &Data, store_memory: u64) -> u64 {
    (store_memory / 4 * 3).saturating_sub(u64::from(data.settings.idempotency_keys) * KEY_MEMORY)
}

/// The memory of the sessions that leaves a tenth of the limit for new subscriptions.
fn crowded_from(data: &Data, store_memory: u64) -> u64 {
    subscriptions_max(data, store_memory).saturating_sub(store_memory / 10).max(new_sessions_max(store_memory))
}

impl State {
    /// Whether the store has room for these bytes of new subscriptions. A subscription never ends a session, because an
    /// app that opens and closes a room would end one each time.
    ///
    /// The driver asks before it proposes, because a refusal by the log would come too late for SUBACK.
    pub fn has_room_for_subscriptions(&self, session: &Session, bytes: u64) -> bool {
        let limit = self.data.limits.map_or(0, |limits| limits.store_memory.configured_bytes());
        let is_exempt = !session.is_persistent || session.standing.role == Role::Superuser;
        is_exempt || limit == 0 || self.index.session_memory(&self.data) + bytes <= subscriptions_max(&self.data, limit)
    }

    /// Whether this limit of the store's memory would leave too little room for new subscriptions.
    pub(crate) fn would_crowd_sessions(&self, limit: u64) -> bool {
        limit > 0 && self.index.session_memory(&self.data) > crowded_from(&self.data, limit)
    }
}

/// Whether the sessions take so much memory that every new subscription is refused.
pub(crate) fn refuses_all_subscriptions(cx: &Apply<'_>) -> bool {
    let limit = cx.limits.store_memory.configured_bytes();
    limit > 0 && cx.index.session_memory(cx.data) > subscriptions_max(cx.data, limit)
}

/// Makes room for the new session of a login. The backend is exempt, and so is a session that ends with its connection.
///
/// Subscriptions, a restore or a new limit can leave the sessions above their part. A new one then ends only as many as
/// it replaces. If its subscriptions would find too little room, it ends one more, so the sessions shrink step by step.
pub(super) fn admit_session(cx: &mut Apply<'_>, attach: &Attach, role: Role) -> Result<(), Refusal> {
    let limit = cx.limits.store_memory.configured_bytes();
    if limit == 0 || attach.expiry_secs == 0 || role == Role::Superuser {
        return Ok(());
    }
    let charge = session_charge(&attach.client_id, &attach.owner, &attach.details.0);
    let allowed = new_sessions_max(limit).max(cx.index.session_memory(cx.data));
    let is_crowded = allowed > crowded_from(cx.data, limit);
    for _ in 0..=ENDED_MAX {
        if cx.index.session_memory(cx.data) + charge <= allowed {
            if is_crowded {
                end_abandoned(cx);
            }
            return Ok(());
        }
        if !end_abandoned(cx) {
            break;
        }
    }
    Err(Refusal::SessionsFull)
}

/// Returns `false` if no session may end.
fn end_abandoned(cx: &mut Apply<'_>) -> bool {
    let may_end = cx.data.settings.overflow == Overflow::DropOldest;
    let Some(id) = may_end.then(|| next_to_expire(cx)).flatten() else { return false };
    end(cx, id, EndReason::Expired, true);
    true
}

/// Of the user who has most absent sessions, the one that would expire first. A closed tab thus ends before a phone.
fn next_to_expire(cx: &mut Apply<'_>) -> Option<SessionId> {
    cx.recount();
    cx.index.counts.absences.users_with_many().take(USERS_SEARCHED).find_map(|user| {
        let ids = with_key(&cx.index.owners, user).take(SESSIONS_SEARCHED);
        let sessions = ids.filter_map(|id| cx.data.sessions.get(&id));
        let absent = sessions.filter(|session| session.absent_user().is_some());
        absent.map(|session| (session.expires_at(), session.id)).min().map(|(_, id)| id)
    })
}
