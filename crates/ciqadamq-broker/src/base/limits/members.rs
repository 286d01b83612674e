//! Finds the members of declared groups that have subscribed at QoS 0. The group forgets a message as it sends it to them.

use ciqadamq_session_state::{HolderKind, QoS, Session, State, Subscription, SubscriptionKey};

use crate::base::limits::Limit;
use crate::base::limits::holder::{Holder, is_of_bridge};

impl Limit {
    /// The details of an incident that one member has caused in a group.
    pub(crate) fn of_member(group: &Holder, client_id: &str) -> Self {
        let member = Holder::new(HolderKind::Session, client_id);
        Self { known_name: group.name.clone(), queue: Some(member), ..Self::default() }
    }
}

/// The connected ones come first. There are none unless the group is declared.
pub(crate) fn members_at_qos_0<'a>(state: &'a State, group: &SubscriptionKey) -> Vec<&'a Session> {
    let Some(id) = state.share(group).filter(|_| is_declared_for_workers(state, group)) else { return Vec::new() };
    let is_at_qos_0 =
        |member: &&Session| member.subscriptions.get(group).is_some_and(|options| options.qos == QoS::AtMostOnce);
    state.consumers_of(id).filter(is_at_qos_0).collect()
}

/// Whether a subscription is for a declared group, and loses messages because it has QoS 0.
pub(crate) fn is_membership_at_qos_0(state: &State, Subscription { key, options }: &Subscription) -> bool {
    options.qos == QoS::AtMostOnce && is_declared_for_workers(state, key) && state.work_status(key).is_none()
}

/// A bridge's group has no members that the operator could change.
fn is_declared_for_workers(state: &State, key: &SubscriptionKey) -> bool {
    key.share.as_deref().is_some_and(|name| !is_of_bridge(name)) && state.group_declaration(key).is_some()
}
