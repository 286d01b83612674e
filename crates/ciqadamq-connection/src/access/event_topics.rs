//! Keeps the topics of the events about users to superusers, whatever the ACL allows.

use ciqadamq_core::Principal;
use ciqadamq_session_state::UserEvent;

use crate::access::owners::Owners;

/// Whether a login may subscribe to this filter, or publish to this topic, as far as the events are concerned.
///
/// `is_superuser` is rmqtt's flag. Without the built-in users there are no userids, and so no events.
pub(crate) fn allows(owners: &Owners, topic: &str, is_superuser: bool, principal: Option<&Principal>) -> bool {
    !UserEvent::may_match(topic)
        || is_superuser
        || principal.is_some_and(|principal| principal.subject().superuser)
        || owners.admission().is_none()
}
