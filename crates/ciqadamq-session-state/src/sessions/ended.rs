//! Records what has ended under the backend, so that the operator learns of the messages that it misses.

use std::collections::{BTreeMap, BTreeSet};

use super::session::Role;
use super::share::Share;
use crate::apply::Apply;
use crate::state::Data;
use crate::{
    Delivery, Discard, DiscardCause, HolderKind, PayloadId, QoS, Session, SessionId, ShareId, State, StreamNotice,
    SubscriptionKey,
};

/// A further ended group displaces the oldest.
const ENDED_GROUPS_MAX: usize = 100;

impl State {
    /// The backend's undeclared groups that have ended for lack of members, oldest first. Empty before version 7.
    ///
    /// A group stays here until somebody deletes it, or the backend has a group with its filter again.
    pub fn ended_groups(&self) -> &[SubscriptionKey] {
        &self.data.ended_groups
    }

    /// Whether one of the backend's groups, queues or persistent sessions gets the messages of a topic.
    pub fn reaches_backend(&self, topic: &str, publisher: &str) -> bool {
        let matches = self.matches(topic, publisher);
        let mut queues = matches.route.shares.iter().chain(&matches.queues).filter_map(|id| self.data.shares.get(id));
        let mut sessions = matches.route.recipients.iter().filter_map(|to| self.session_by_id(to.session));
        queues.any(|queue| queue.kind().is_backend) || sessions.any(Session::is_trusted)
    }

    /// Whether a session has got this message from a durable group or a named queue. Those ignore
    /// [`crate::ClusterSettings::message_expiry_secs`].
    pub fn is_from_durable_queue(&self, delivery: &Delivery) -> bool {
        let source = delivery.source().and_then(|source| self.data.shares.get(&source.share));
        source.is_some_and(Share::has_own_expiry)
    }
}

impl Session {
    /// Whether its latest login is known to be the backend's.
    pub fn is_trusted(&self) -> bool {
        self.standing.role == Role::Superuser
    }
}

/// Call it just before a group ends by itself.
pub(super) fn remember_group(cx: &mut Apply<'_>, id: ShareId) {
    let is_remembered = |group: &&Share| group.is_left_by_backend && group.declaration.is_none();
    let Some(key) = cx.data.shares.get(&id).filter(is_remembered).map(|group| group.key.clone()) else { return };
    let first = SubscriptionKey { filter: key.filter.clone(), share: None };
    let others = cx.index.shares.range(first..).take_while(|(other, _)| other.filter == key.filter);
    let mut others = others.filter_map(|(_, other)| cx.data.shares.get(other));
    if others.any(|other| other.is_kept() && !other.is_closed() && other.kind().is_backend) {
        return;
    }
    forget_filter(cx, &key.filter);
    let ended = cx.data.ended_groups.edit();
    if ended.len() >= ENDED_GROUPS_MAX {
        ended.remove(0);
    }
    ended.push(key);
}

/// Call it when the backend has a group with this filter.
pub(super) fn forget_filter(cx: &mut Apply<'_>, filter: &str) {
    cx.data.ended_groups.edit().retain(|ended| *ended.filter != *filter);
}

/// Returns whether the group was among the ended ones.
pub(super) fn forget_group(cx: &mut Apply<'_>, key: &SubscriptionKey) -> bool {
    let ended = cx.data.ended_groups.edit();
    ended.iter().position(|ended| ended == key).map(|at| ended.remove(at)).is_some()
}

/// Reports the QoS 1 and 2 messages that are about to end with a trusted session. A group's messages count as the group's.
pub(super) fn report_session(cx: &mut Apply<'_>, id: SessionId) {
    let session = cx.data.sessions.get(&id).filter(|session| session.is_trusted());
    let Some(session) = session.filter(|_| cx.data.rules.traces_ended_groups) else { return };
    let sent = session.window.slots().iter().filter(|slot| !slot.is_received).map(|slot| slot.delivery.clone());
    let in_groups = waiting_in_lasting_groups(cx.data, session);
    let mut counts = BTreeMap::new();
    for delivery in sent.chain(session.backlog.items().iter()) {
        let group = delivery.source().map(|source| source.share);
        // A clean session has not asked for its own messages to be kept.
        let keeps_own = session.is_persistent && !in_groups.contains(&delivery.payload);
        if delivery.qos != QoS::AtMostOnce && (keeps_own || group.is_some()) {
            *counts.entry(group).or_default() += 1;
        }
    }
    for (group, count) in counts {
        let group = group.and_then(|id| cx.data.shares.get(&id));
        let (holder, name) = group.map_or_else(|| (HolderKind::Session, session.client_id.to_string()), Share::label);
        cx.out.notify(StreamNotice::BackendEnded(Discard {
            holder,
            name: name.into(),
            cause: DiscardCause::Ended,
            count,
        }));
    }
}

/// The messages of a session's QoS 2 exchanges that also wait in its lasting groups.
///
/// A backup gives such a message back to its group, and the restored session's copy does not know its source.
fn waiting_in_lasting_groups(data: &Data, session: &Session) -> BTreeSet<PayloadId> {
    let sent = session.window.slots().iter().map(|slot| &slot.delivery);
    let exchanges = sent.filter(|sent| sent.qos == QoS::ExactlyOnce && !sent.is_shared());
    let exchanges: BTreeSet<_> = exchanges.map(|sent| sent.payload).collect();
    let Some(newest) = exchanges.last() else { return exchanges };
    let groups = session.shares.iter().filter_map(|id| data.shares.get(id));
    let groups = groups.filter(|group| group.is_lasting());
    let waiting = groups.flat_map(|group| {
        group.backlog.items().iter().map(|waiting| waiting.payload).take_while(|payload| payload <= newest)
    });
    waiting.filter(|payload| exchanges.contains(payload)).collect()
}
