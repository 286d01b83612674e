//! Checks where a message asks for its response.
//!
//! A backend responds wherever the request says, and it may publish anywhere. A login that is not trusted may therefore
//! name only addresses of its own. The ACL cannot check them alone: it sees neither `reply_to`, nor the messages that
//! reach only queues.

use ciqadamq_core::{ExchangeName, QueueError, ResourceAccess, ServiceRefusal, mqtt_exchange};

use super::{Access, GENERATED_PREFIX, Rights, Session, denied, report};
use crate::mapping::RESPONSE_TOPIC_HEADER;
use crate::protocol::{DIRECT_REPLY_TO, Property, Published, RawProperties, SESSION_PREFIX};

const FOREIGN_ADDRESS: &str = "reply_to and x-reply-to-topic must name a queue or a topic of this user";

impl Access {
    /// Checks a message's `reply_to`, and the header that has its Response Topic.
    pub(crate) async fn check_reply_addresses(&self, session: &Session, message: &Published) -> Result<(), QueueError> {
        if !self.config.has_acl || session.is_trusted() {
            return Ok(());
        }
        let verdict = async {
            let properties = RawProperties::split(&message.encoded_properties).ok_or_else(foreign)?;
            for key in properties.header_values(RESPONSE_TOPIC_HEADER).filter(|key| !key.is_empty()) {
                self.check_reply_key(session, text(key)?).await?;
            }
            match properties.get(Property::ReplyTo).filter(|address| !address.is_empty()) {
                Some(address) => self.check_reply_to(session, text(address)?).await,
                None => Ok(()),
            }
        };
        verdict.await.inspect_err(|error| report(session, "publish", &message.key, error))
    }

    /// Most backends take `reply_to` as the name of a queue. Some use it as a key on the MQTT exchange, and Spring AMQP
    /// also reads the form `EXCHANGE/KEY`.
    async fn check_reply_to(&self, session: &Session, address: &str) -> Result<(), QueueError> {
        let queue = match address.split_once('/') {
            Some((exchange, key)) if exchange == mqtt_exchange() => return self.check_reply_key(session, key).await,
            Some(("", queue)) => queue,
            _ => address,
        };
        // A device's permissions cover the names of all sessions' queues.
        if queue.starts_with(SESSION_PREFIX) {
            return Err(foreign());
        }
        // Nobody can guess a name that the broker has generated. It may belong to another connection of this user.
        let is_generated = queue.starts_with(GENERATED_PREFIX) || queue.starts_with(DIRECT_REPLY_TO);
        if is_generated || self.may_use_queue(session, queue).await? {
            return Ok(());
        }
        self.check_reply_key(session, queue).await
    }

    /// Whether the user may read a queue, or could publish to it without the backend, as a worker that forwards requests
    /// can.
    async fn may_use_queue(&self, session: &Session, queue: &str) -> Result<bool, QueueError> {
        match self.rights(session) {
            Rights::All => Ok(true),
            // The broker renames a native user's queue, so the name that the user has chosen would reach another one.
            Rights::Native => Ok(false),
            Rights::Imported(principal, permissions) => Ok(permissions.resource(ResourceAccess::Read, queue).allowed
                || permissions.write_to(&principal.subject(), &ExchangeName::Default, queue).allowed),
            Rights::Service(rights) => self.service(rights).may_use_queue(queue).await,
        }
    }

    async fn check_reply_key(&self, session: &Session, key: &str) -> Result<(), QueueError> {
        // Bindings and subscriptions would divide such a key differently.
        let is_ambiguous = key.contains('/') && key.contains('.');
        let principal = session.principal().filter(|_| !is_ambiguous).ok_or_else(foreign)?;
        self.rules.check_response_topic(principal, &key.replace('.', "/")).await.map_err(|refusal| match refusal {
            ServiceRefusal::Denied => foreign(),
            ServiceRefusal::Unavailable => QueueError::Unavailable(refusal.to_string()),
        })
    }
}

fn text(address: &[u8]) -> Result<&str, QueueError> {
    str::from_utf8(address).map_err(|_| foreign())
}

fn foreign() -> QueueError {
    denied(FOREIGN_ADDRESS)
}
