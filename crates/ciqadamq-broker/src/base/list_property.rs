//! Removes the User Property that holds a list of users.
//!
//! No recipient gets that property. A backend that forwards a user's properties would otherwise send to the user's list,
//! or be refused for it. It is removed on delivery, because a stored message or one from an older node may still have it.

use std::borrow::Cow;

use ciqadamq_core::{USER_PROPERTIES_MAX, USERIDS_PROPERTY};
use rmqtt::types::Publish;

/// The most User Properties of a message that has a list. The list does not count against the usual limit, so that a
/// backend can forward all properties of a user.
pub(crate) const PROPERTIES_WITH_LIST_MAX: usize = USER_PROPERTIES_MAX + 1;

/// The message as a recipient gets it.
#[inline]
pub(crate) fn without_list(publish: &Publish) -> Cow<'_, Publish> {
    let mut pairs = publish.properties.iter().flat_map(|properties| &properties.user_properties);
    let mut publish = Cow::Borrowed(publish);
    if pairs.any(|(name, _)| &**name == USERIDS_PROPERTY) {
        remove_list(publish.to_mut());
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
