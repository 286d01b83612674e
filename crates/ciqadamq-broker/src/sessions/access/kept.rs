//! Sessions that outlive their login: which login may resume one, and which of its messages that login may read.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ciqadamq_core::{Identity, Permissions, filter_matches, split_prefix};
use ciqadamq_session_state::Claim;

use crate::base::message::Delivery;
use crate::sessions::access::owners::Owners;
use crate::sessions::access::plugin_acl;
use crate::sessions::session::Session;

/// The permissions of a RabbitMQ user.
pub(crate) fn permissions(who: &Identity) -> Option<Arc<Permissions>> {
    who.principal.as_ref()?.permissions()
}

/// Decides what a login may do with a kept session, which is a session that has outlived a revoked login.
///
/// `needs_topics` says that the login would resume subscriptions or messages. Returns `None` if the login must then
/// wait until the user has topic permissions again.
pub(crate) fn claim(login: &Identity, owner: &Identity, needs_topics: bool) -> Option<Claim> {
    let both = login.principal.as_ref().zip(owner.principal.as_ref());
    let Some((new, _)) = both.filter(|(new, old)| new.userid == old.userid) else { return Some(Claim::Refuse) };
    if login.username != owner.username {
        // The session may be an admin's, which a token must not discard.
        return Some(if new.token_expiry().is_some() { Claim::Refuse } else { Claim::Replace });
    }
    // Resuming without topic permissions would remove every subscription and message.
    (!needs_topics || !lacks_topic_row(owner) || new.subject().superuser).then_some(Claim::Resume)
}

/// Whether a user's topic permissions are missing. That may be temporary, because management tools delete the old
/// permissions before they set new ones.
pub(crate) fn lacks_topic_row(who: &Identity) -> bool {
    permissions(who).is_some_and(|own| own.profile().mqtt_topics().is_none() && !own.profile().unrestricted)
}

/// Whether a session's login may still read a message that is about to be sent. The message may have been queued under a
/// wider ACL, wider permissions or a wider token.
pub(crate) async fn may_deliver(owners: &Owners, session: &Session, delivery: &Delivery) -> bool {
    let publish = &delivery.message.publish;
    if !session.may_hold_forbidden.load(Ordering::Acquire) || publish.target_clientid.is_some() {
        return true;
    }
    let principal = session.caller.principal();
    let passes_acl = || {
        let both = owners.admission().zip(principal);
        both.is_none_or(|(admission, principal)| admission.may_read(principal, &publish.topic))
    };
    // The configured ACL costs less than a search of the subscriptions. Regexes and the rules of plugins cost more.
    let has_cheap_rules =
        principal.is_none_or(|principal| principal.permissions().is_none()) && !plugin_acl::has_rules(owners, session);
    if has_cheap_rules && passes_acl() {
        return true;
    }
    // The forbidden subscriptions have been removed, so a message that matches a remaining one is allowed.
    let is_match = |name: &str| split_prefix(name).is_ok_and(|(_, filter)| filter_matches(filter, &publish.topic));
    let is_subscribed = match session.engine.subscriptions().await {
        Ok(subscriptions) => subscriptions.read().await.keys().any(|name| is_match(name)),
        Err(_) => false,
    };
    is_subscribed || passes_acl() && Box::pin(plugin_acl::may_read(owners, session, &publish.topic, delivery.qos)).await
}
