//! The Response Topics that a user may name.
//!
//! A backend publishes its response wherever the request says, and it may publish anywhere. A user could therefore make
//! it write into another user's chat. A Response Topic must be one that the user may read, and that is not for everybody.

use super::{AccessRules, PublishRefusal, Subject, containing, own_topics_contain};
use crate::{Permissions, Principal, ResourceAccess, ServiceAction, ServiceRefusal, mqtt_exchange};

/// The level by which rmqtt-p2p-messaging recognises `p2p/CLIENTID/TOPIC` and `TOPIC/p2p/CLIENTID`.
const P2P_LEVEL: &str = "p2p";

impl AccessRules {
    /// Whether a login that is not trusted may name this Response Topic. A user's own permissions replace the configured
    /// rules.
    pub fn may_name_response_topic(
        &self,
        subject: &Subject<'_>,
        permissions: Option<&Permissions>,
        topic: &str,
    ) -> Result<(), PublishRefusal> {
        let may_read = |topic: &str| match permissions {
            Some(own) => own.read(subject, &topic.replace('/', ".")).allowed,
            None => own_topics_contain(subject.userid, topic),
        };
        if subject.superuser { Ok(()) } else { self.judge_response_topic(topic, may_read) }
    }

    /// Like [`Self::may_name_response_topic`] for any login, but it leaves out the question to a service user's service.
    pub fn screen_response_topic(&self, principal: &Principal, topic: &str) -> Result<(), PublishRefusal> {
        if principal.is_trusted() {
            Ok(())
        } else if principal.service().is_some() {
            self.judge_response_topic(topic, |_| true)
        } else {
            self.may_name_response_topic(&principal.subject(), principal.permissions().as_deref(), topic)
        }
    }

    /// The whole check of a login's Response Topic. It may wait for a service user's service.
    pub async fn check_response_topic(&self, principal: &Principal, topic: &str) -> Result<(), ServiceRefusal> {
        self.screen_response_topic(principal, topic).map_err(|_| ServiceRefusal::Denied)?;
        let Some(service) = principal.service().filter(|_| !principal.is_trusted()) else { return Ok(()) };
        let (access, exchange) = (ResourceAccess::Read, mqtt_exchange());
        service.check(ServiceAction::Exchange(access, exchange)).await?;
        service.check(ServiceAction::Key { access, exchange, key: &topic.replace('/', ".") }).await
    }

    fn judge_response_topic(&self, topic: &str, may_read: impl Fn(&str) -> bool) -> Result<(), PublishRefusal> {
        let settings = self.settings.load();
        let is_private = |topic: &str| {
            let is_shared =
                containing(&settings.fanout, topic).or_else(|| containing(&settings.admin, topic)).is_some();
            let is_redirected = topic.starts_with('$') || settings.has_p2p_topics && names_client(topic);
            !is_shared && !is_redirected && may_read(topic)
        };
        // An AMQP backend gets the topic as a routing key, in which a dot separates levels too. Its response to
        // `chat.bob/ann` would go to `chat/bob/ann`.
        let is_allowed = is_private(topic) && (!topic.contains('.') || is_private(&topic.replace('.', "/")));
        if is_allowed { Ok(()) } else { Err(PublishRefusal::ResponseTopic) }
    }
}

fn names_client(topic: &str) -> bool {
    topic.split('/').next() == Some(P2P_LEVEL) || topic.rsplit('/').nth(1) == Some(P2P_LEVEL)
}
