//! The User Properties that instruct the broker: a list of users, an idempotency key, and a purpose.
//!
//! No recipient gets them. A backend that forwards a user's properties would otherwise follow the user's instructions,
//! or be refused for them. They are removed on delivery too, because a stored message or one from an older node may
//! still have them.

use std::borrow::Cow;

use ciqadamq_core::{PURPOSE_PROPERTIES, Purpose, USER_PROPERTIES_MAX, USERIDS_PROPERTY, directive_names};
use rmqtt::types::Publish;

/// The most User Properties of a message that has a list. The list does not count against the usual limit, so that a
/// backend can forward all properties of a user.
pub(crate) const PROPERTIES_WITH_LIST_MAX: usize = USER_PROPERTIES_MAX + 1;

/// The most User Properties that are decoded. An idempotency key and a purpose do not count against the limit either.
pub(crate) const DECODED_PROPERTIES_MAX: usize = PROPERTIES_WITH_LIST_MAX + 1 + PURPOSE_PROPERTIES.len();

/// The backend's instructions for one message, apart from its list of users.
#[derive(Default)]
pub(crate) struct Directives {
    /// The idempotency key.
    pub(crate) key: Option<Box<str>>,
    pub(crate) purpose: Purpose,
}

/// The message as a recipient gets it. `has_keys` says that idempotency keys are on.
#[inline]
pub(crate) fn for_recipient(publish: &Publish, has_keys: bool) -> Cow<'_, Publish> {
    let is_hidden = |name: &str| directive_names(has_keys).contains(&name);
    let mut pairs = publish.properties.iter().flat_map(|properties| &properties.user_properties);
    let mut publish = Cow::Borrowed(publish);
    if pairs.any(|(name, _)| is_hidden(name))
        && let Some(properties) = &mut publish.to_mut().properties
    {
        properties.user_properties.retain(|(name, _)| !is_hidden(name));
    }
    publish
}

pub(crate) fn remove_list(publish: &mut Publish) {
    if let Some(properties) = &mut publish.properties {
        properties.user_properties.retain(|(name, _)| &**name != USERIDS_PROPERTY);
    }
}

/// Removes the property from the message of a sender that may not send a list. Call it before the hooks, in which bridges
/// deliver the message to other systems.
///
/// A message with too many properties keeps them all, so that it is still refused.
pub(crate) fn disregard_list(publish: &mut Publish) {
    if publish.properties.as_ref().is_some_and(|all| all.user_properties.len() <= USER_PROPERTIES_MAX) {
        remove_list(publish);
    }
}
