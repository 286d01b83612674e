//! Finds out who takes a client's message, apart from the sender's own devices.
//!
//! The ACL lets a user read `+/{userid}/#`, so that user's devices hear its messages for `chatsync/{userid}`. They
//! must not count as the recipients, or the user could not learn that the backend has missed the message.

use std::sync::atomic::Ordering;

use ciqadamq_session_state::{Session, State};

use super::Publisher;
use crate::base::caller::Caller;
use crate::delivery::routing::Routed;

/// A topic level that no filter names, because MQTT forbids this character in filters.
const NOBODY: &str = "\0";

/// A user, and the topic of one of its messages with the user's name taken out.
struct OwnTopic<'a> {
    userid: &'a str,
    /// A filter that matches this topic is not meant for that user's messages alone.
    anonymous: String,
}

/// Who takes a message, as far as its routing shows. An MQTT 5 client gets the Reason Code 0x10 if nobody does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Takers {
    /// The message is not in vain even without a subscriber. It is retained, delayed or repeated, a plugin may pass it
    /// on, or its list can cause push events. A sender that has no Reason Code is not told either.
    NotOnlySubscribers,
    Subscribers,
    OnlyOwnDevices,
}

impl Takers {
    /// Whether a message that has had this many recipients has reached nobody who counts.
    pub(crate) fn are_none(self, recipients: usize) -> bool {
        self == Self::OnlyOwnDevices || self == Self::Subscribers && recipients == 0
    }
}

impl Publisher {
    #[inline]
    pub(super) async fn takers_of(&self, routed: &Routed, caller: &Caller) -> Takers {
        if routed.message.publish.retain || !self.shortcuts.has_no_forwarder {
            return Takers::NotOnlySubscribers;
        }
        match OwnTopic::of(&routed.message.publish.topic, caller).filter(|_| routed.count > 0) {
            Some(own) if Box::pin(self.reaches_only_own_devices(routed, &own)).await => Takers::OnlyOwnDevices,
            _ => Takers::Subscribers,
        }
    }

    /// Locks the state only if no subscription has a wildcard in place of the user's name.
    async fn reaches_only_own_devices(&self, routed: &Routed, own: &OwnTopic<'_>) -> bool {
        let estimate = self.replica.log.estimate(&own.anonymous);
        let has_wide_filter = estimate.is_some_and(|estimate| estimate.unshared + estimate.groups > 0);
        !has_wide_filter
            && !self.reaches_others_on_other_nodes(routed, own).await
            && self.replica.read(|state| own.has_only_own_recipients(state, routed))
    }

    /// Whether a clean session of the backend gets a user's message. On another node, any session counts that is not
    /// the sender's own, because nodes announce only their filters.
    pub(super) async fn reaches_clean_backend(&self, routed: &Routed, caller: &Caller) -> bool {
        if routed.local.iter().any(|(mailbox, _)| mailbox.is_trusted.load(Ordering::Relaxed)) {
            return true;
        }
        !routed.nodes.is_empty()
            && match OwnTopic::of(&routed.message.publish.topic, caller) {
                Some(own) => Box::pin(self.reaches_others_on_other_nodes(routed, &own)).await,
                None => true,
            }
    }

    async fn reaches_others_on_other_nodes(&self, routed: &Routed, own: &OwnTopic<'_>) -> bool {
        !routed.nodes.is_empty() && self.routing.is_read_on_other_nodes(&own.anonymous).await
    }
}

impl<'a> OwnTopic<'a> {
    /// `None` unless a level of the topic names the sender, and the sender is not trusted.
    fn of(topic: &str, caller: &'a Caller) -> Option<Self> {
        let principal = caller.principal().filter(|_| !caller.is_trusted())?;
        let userid = principal.userid.as_str();
        let is_name = |level: &str| level == userid || level == principal.username.as_str();
        topic.split('/').any(is_name).then(|| {
            let levels = topic.split('/').map(|level| if is_name(level) { NOBODY } else { level });
            Self { userid, anonymous: levels.collect::<Vec<_>>().join("/") }
        })
    }

    fn has_only_own_recipients(&self, state: &State, routed: &Routed) -> bool {
        let is_own = |session: &Session| !session.is_trusted() && session.owner.userid.as_deref() == Some(self.userid);
        let has_own_clean_session = |node| {
            let mut own = state.sessions_with_userid(self.userid);
            own.any(|session| session.node == node && !session.is_persistent && !session.is_trusted())
        };
        let has_only_own_consumers = |id| state.consumers_of(id).next().is_some() && state.consumers_of(id).all(is_own);
        let matches = state.matches(&routed.message.publish.topic, &routed.message.from.client_id);
        let stored = matches.route.recipients.iter().filter_map(|recipient| state.session_by_id(recipient.session));
        let local = routed.local.iter().filter_map(|(mailbox, _)| state.session(&mailbox.id.client_id));
        let mut shared = matches.route.shares.iter().chain(&matches.queues).filter_map(|id| state.shared_queue(*id));
        matches.readers == 0
            && stored.chain(local).all(is_own)
            && shared.all(|queue| !queue.is_backend && has_only_own_consumers(queue.id))
            && routed.nodes.iter().copied().all(has_own_clean_session)
    }
}
