//! Restricts the topics of events to superusers, whatever the ACL allows.

use ciqadamq_core::names_event;

use crate::sessions::access::owners::Owners;

/// Whether a login may use this topic, filter, routing key or binding key, as far as the events are concerned.
///
/// Without the built-in users there are no userids, and so no events.
pub(crate) fn allows(owners: &Owners, topic: &str, is_superuser: bool) -> bool {
    !names_event(topic) || is_superuser || owners.admission().is_none()
}
