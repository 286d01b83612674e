//! The User Properties and headers with which the backend instructs the broker.

use crate::{EVENTS_PROPERTY, IDEMPOTENCY_PROPERTY, ONLINE_ONLY_PROPERTY, USERIDS_PROPERTY};

/// The names that no recipient gets, so that a backend cannot forward a user's instructions as its own.
///
/// `has_keys` says that idempotency keys are on. Their property is otherwise an ordinary one.
#[inline]
pub fn directive_names(has_keys: bool) -> &'static [&'static str] {
    const ALL: &[&str] = &[IDEMPOTENCY_PROPERTY, USERIDS_PROPERTY, EVENTS_PROPERTY, ONLINE_ONLY_PROPERTY];
    if has_keys { ALL } else { &ALL[1..] }
}
