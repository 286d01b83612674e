//! Sessions that outlive their login: which login may resume one, and which of its messages that login may read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ciqadamq_core::{Admission, Identity, Permissions, filter_matches, split_prefix};
use ciqadamq_session_state::Claim;

use crate::delivery::message::Delivery;
use crate::engine::plugin_acl::{self, FileAcl};
use crate::env::Env;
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
    // Resuming without topic permissions would remove every subscription and message.
    (!needs_topics || !lacks_topic_row(owner) || new.subject().superuser).then_some(Claim::Resume)
}

/// Whether a user's topic permissions are missing. Tools replace them by deleting them first.
pub(crate) fn lacks_topic_row(who: &Identity) -> bool {
    permissions(who).is_some_and(|own| own.profile().mqtt_topics().is_none() && !own.profile().unrestricted)
}

/// Whether a message may be sent.
///
/// The queue of a RabbitMQ user or a service user can be older than a change that narrowed its permissions, and anybody's
/// can be older than the rules of rmqtt-acl. Anybody's window can hold messages of a group that it has lost.
pub(crate) async fn may_deliver(
    env: &Env,
    admission: Option<&dyn Admission>,
    session: &Session,
    delivery: &Delivery,
) -> bool {
    let Some((admission, principal)) = admission.zip(session.principal.as_ref()) else { return true };
    let publish = &delivery.message.publish;
    let is_doubtful = delivery.is_shared && session.has_lost_group.load(Ordering::Acquire)
        || session.is_persistent
            && (principal.permissions().is_some()
                || principal.service().is_some()
                || env.file_acl().is_some_and(FileAcl::is_in_force))
            && publish.target_clientid.is_none()
            && !matches!(session.engine.session_present().await, Ok(false));
    if !is_doubtful {
        return true;
    }
    // Resuming has removed the forbidden subscriptions.
    let is_match = |name: &str| split_prefix(name).is_ok_and(|(_, filter)| filter_matches(filter, &publish.topic));
    let is_subscribed = match session.engine.subscriptions().await {
        Ok(subscriptions) => subscriptions.read().await.keys().any(|name| is_match(name)),
        Err(_) => false,
    };
    is_subscribed
        || admission.may_read(principal, &publish.topic)
            && Box::pin(plugin_acl::may_read(env, session, &publish.topic)).await
}
