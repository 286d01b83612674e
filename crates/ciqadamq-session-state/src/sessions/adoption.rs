//! Takes in the sessions of a backup or an import.

use super::declared::{leave_declared, remove_members_at_qos_0};
use super::delivery::refill;
use super::index::list_session;
use super::session::Role;
use super::subscribe::add_subscription;
use crate::apply::Apply;
use crate::{Delivery, PayloadId, Session, SessionId, Subscription, streams};

/// Adds a session from a backup or an import. It must be offline and have no subscription yet. The caller has taken the
/// references to its payloads.
pub(crate) fn adopt(cx: &mut Apply<'_>, mut session: Session, subscriptions: &[Subscription]) {
    let id = session.id;
    session.derive_user_key();
    list_session(cx.index, &session);
    cx.data.sessions.edit().insert(id, session);
    subscriptions.iter().for_each(|subscription| add_subscription(cx, id, subscription));
}

pub(crate) fn restore_role(cx: &mut Apply<'_>, client_id: &str, role: Role) {
    let Some(session) = cx.index.clients.get(client_id).and_then(|id| cx.data.sessions.edit().get_mut(id)) else {
        return;
    };
    cx.index.accounts.remove_subscriptions(session.limited_user(), session.subscription_bytes());
    session.standing.role = role;
    cx.index.accounts.add_subscriptions(session.limited_user(), session.subscription_bytes());
    for id in session.shares.iter() {
        if let Some(share) = cx.data.shares.edit().get_mut(id) {
            share.note_login(session);
        }
    }
    let (id, groups) = (session.id, Vec::from_iter(session.shares.iter().copied()));
    if role == Role::User {
        leave_declared(cx, id);
    }
    // A group may have been declared before the restore.
    groups.into_iter().for_each(|group| remove_members_at_qos_0(cx, group));
}

pub(crate) fn restore_cursor(cx: &mut Apply<'_>, client_id: &str, next: PayloadId, keeps_backlog: bool) {
    let Some(session) = cx.index.clients.get(client_id).and_then(|id| cx.data.sessions.edit().get_mut(id)) else {
        return;
    };
    let reader = session.reader();
    session.cursor = PayloadId(next.0 - 1);
    session.keeps_backlog = keeps_backlog;
    let id = session.id;
    streams::move_reader(cx, id, reader);
}

pub(crate) fn insert_all(cx: &mut Apply<'_>, id: SessionId, start: usize, deliveries: Vec<Delivery>) {
    let Some(session) = cx.data.sessions.edit().get_mut(&id) else { return };
    for (at, delivery) in (start..).zip(deliveries) {
        cx.index.payloads.hold(delivery.payload, delivery.size);
        session.backlog.insert(at, delivery);
    }
    refill(cx, id);
}
