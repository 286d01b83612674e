//! Sessions that outlive their login: which login may resume one, and which of its messages that login may read.

use std::sync::Arc;

use ciqadamq_core::{Admission, Identity, Permissions, filter_matches, split_prefix};
use ciqadamq_session_state::Claim;
use rmqtt::types::Publish;

use crate::sessions::session::Session;

/// The permissions of a RabbitMQ user.
pub(crate) fn permissions(who: &Identity) -> Option<Arc<Permissions>> {
    who.principal.as_ref()?.permissions()
}

/// What a login may do with a kept session. `None` if it must wait. `needs_topics` says that it would resume subscriptions or messages.
pub(crate) fn claim(login: &Identity, owner: &Identity, needs_topics: bool) -> Option<Claim> {
    let both = login.principal.as_ref().zip(owner.principal.as_ref());
    let Some((new, _)) = both.filter(|(new, old)| new.userid == old.userid) else { return Some(Claim::Refuse) };
    if login.username != owner.username {
        return Some(Claim::Replace);
    }
    // Tools replace a topic row by deleting it first. Resuming in between would remove every subscription and message.
    let lacks_row =
        permissions(owner).is_some_and(|own| own.profile().mqtt_topics().is_none() && !own.profile().unrestricted);
    (!needs_topics || !lacks_row || new.subject().superuser).then_some(Claim::Resume)
}

/// Whether a message may be sent. A RabbitMQ user's queue can be older than a change that narrowed its permissions.
pub(crate) async fn may_deliver(admission: Option<&dyn Admission>, session: &Session, publish: &Publish) -> bool {
    let Some((admission, principal)) = admission.zip(session.principal.as_ref()) else { return true };
    if !session.is_persistent
        || principal.permissions().is_none()
        || publish.target_clientid.is_some()
        || matches!(session.engine.session_present().await, Ok(false))
    {
        return true;
    }
    // Resuming has removed the forbidden subscriptions.
    let is_match = |name: &str| split_prefix(name).is_ok_and(|(_, filter)| filter_matches(filter, &publish.topic));
    let is_subscribed = match session.engine.subscriptions().await {
        Ok(subscriptions) => subscriptions.read().await.keys().any(|name| is_match(name)),
        Err(_) => false,
    };
    is_subscribed || admission.may_read(principal, &publish.topic)
}
