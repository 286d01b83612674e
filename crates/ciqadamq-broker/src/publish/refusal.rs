//! Checks a client's message, and reports every message that is refused.

use ciqadamq_core::{Principal, UserList, topic_of_user};
use ciqadamq_protocol::code;
use rmqtt::codec::v5::PublishAckReason;
use rmqtt::hook::Hook;
use rmqtt::types::{Id, Publish, PublishResult, Reason};

use super::Publisher;
use crate::base::caller::Caller;
use crate::base::failure::Failure;
use crate::base::message::{Message, is_malformed, validate};
use crate::sessions::access::event_topics;

/// The connection behind a message.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) id: &'a Id,
    pub(crate) hooks: &'a dyn Hook,
    pub(crate) caller: &'a Caller,
}

/// Why a message is refused.
pub(crate) struct Refused {
    /// The Reason Code for DISCONNECT.
    pub(crate) code: u8,
    /// `None` if a hook gave only a Reason Code.
    pub(crate) reason: Option<String>,
    /// The Reason String for an MQTT 5 acknowledgement.
    pub(crate) reason_string: Option<&'static str>,
    /// Close the connection instead of acknowledging with the code.
    pub(crate) disconnect: bool,
}

impl Refused {
    pub(crate) fn new(code: u8, reason: impl Into<String>) -> Self {
        Self { code, reason: Some(reason.into()), reason_string: None, disconnect: false }
    }

    /// The refusal of a message that is certainly not in the log.
    pub(crate) fn unstored(failure: &Failure) -> Self {
        Self::new(failure.code(), "message cannot be stored")
    }

    /// The Reason Code for PUBACK or PUBREC. A code that only DISCONNECT allows becomes Unspecified Error.
    pub(crate) fn ack_code(&self) -> PublishAckReason {
        PublishAckReason::try_from(self.code).unwrap_or(PublishAckReason::UnspecifiedError)
    }

    /// The ACL refuses every message of a revoked login. The message must get no response, whatever `acl.on_deny` says,
    /// so that the client sends it again after its next login.
    fn revoked() -> Self {
        Self { disconnect: true, ..Self::new(code::ADMINISTRATIVE_ACTION, "the login is revoked") }
    }

    fn by_hook(verdict: &PublishResult, publish: &Publish) -> Self {
        let reason = verdict.reason_string.as_deref();
        // A hook can return only the Reason Codes of PUBACK, which has none for a Malformed Packet.
        let is_unspecified = verdict.reason_code == PublishAckReason::UnspecifiedError;
        let is_malformed = is_unspecified && is_malformed(publish);
        let code = if is_malformed { code::MALFORMED_PACKET } else { verdict.reason_code.into() };
        Self { code, reason: reason.map(Into::into), reason_string: None, disconnect: verdict.disconnect }
    }
}

impl Publisher {
    /// Checks a message with or without a list. Only a superuser's list needs no right to each user's topic.
    pub(crate) async fn authorize(
        &self,
        sender: Sender<'_>,
        publish: &Publish,
        list: Option<&UserList>,
    ) -> Result<(), Refused> {
        match list.filter(|_| !sender.caller.is_superuser()) {
            Some(list) => Box::pin(self.authorize_each(sender, publish, list)).await,
            None => self.authorize_topic(sender, publish).await,
        }
    }

    async fn authorize_each(&self, sender: Sender<'_>, publish: &Publish, list: &UserList) -> Result<(), Refused> {
        let mut copy = publish.clone();
        for userid in list.userids() {
            copy.topic = topic_of_user(&publish.topic, userid.as_str()).unwrap_or_default().into();
            self.authorize_topic(sender, &copy).await?;
            // The payload is stored once, so it counts once against the publish rate.
            copy.payload = Default::default();
        }
        Ok(())
    }

    /// Asks the ACL hooks, and checks for the faults that are refused regardless of the ACL.
    async fn authorize_topic(&self, sender: Sender<'_>, publish: &Publish) -> Result<(), Refused> {
        let Sender { id, hooks, caller } = sender;
        let check = self.shortcuts.publish_check.as_ref().zip(caller.principal());
        if caller.has_engine_flag() || !check.is_some_and(|(admits, principal)| admits(principal, publish)) {
            let verdict = hooks.message_publish_check_acl(publish).await.pub_res();
            if !verdict.is_success() {
                self.env.scx().metrics.client_publish_auth_error_inc();
                let is_revoked = caller.principal().is_some_and(Principal::is_withdrawn);
                return Err(if is_revoked { Refused::revoked() } else { Refused::by_hook(&verdict, publish) });
            }
        }
        if !event_topics::allows(&self.owners, &publish.topic, caller.is_superuser()) {
            return Err(Refused::new(code::NOT_AUTHORIZED, "only superusers may publish to the topics of events"));
        }
        self.env.recorder().allowed(id, "publish", &publish.topic);
        validate(publish, caller.may_use_control_characters(&self.env.settings())).map_err(|violation| {
            self.env.report_violation(id, &violation);
            // Do not disconnect for a repeat. A client resends the message first after each reconnect, so closing again
            // would lock it out.
            Refused { disconnect: !publish.dup, ..Refused::new(violation.code, violation.reason) }
        })
    }

    /// Records a refusal, fires MessageDropped, and returns the reason that the hook got.
    pub(crate) async fn refuse(&self, message: &Message, refused: &Refused) -> Reason {
        let Message { from, publish, .. } = message;
        let ack_code = refused.ack_code();
        let is_explained = refused.reason.is_some() || refused.code != code::NOT_AUTHORIZED;
        let text = refused.reason.clone().unwrap_or_else(|| format!("{ack_code:?}"));
        self.env.recorder().refused_publish(&from.id, &publish.topic, refused.code, is_explained.then_some(&text));
        let reason = Reason::PublishResult(PublishResult::reason_code(ack_code, Some(text.into()), refused.disconnect));
        let scx = self.env.scx();
        scx.metrics.client_publish_error_inc();
        scx.extends.hook_mgr().message_dropped(None, from.clone(), publish.clone(), reason.clone()).await;
        reason
    }
}

#[cfg(test)]
mod tests {
    use rmqtt::codec::v5::PublishProperties;

    use super::*;

    fn code_of(reason_code: PublishAckReason, response_topic: &str) -> u8 {
        let mut publish = Message::placeholder().publish.clone();
        publish.topic = "a".into();
        publish.properties =
            Some(PublishProperties { response_topic: Some(response_topic.into()), ..Default::default() });
        Refused::by_hook(&PublishResult::reason_code(reason_code, None, true), &publish).code
    }

    #[test]
    fn only_an_unspecified_refusal_of_a_malformed_message_becomes_malformed_packet() {
        assert_eq!(code_of(PublishAckReason::UnspecifiedError, "a/#"), code::MALFORMED_PACKET);
        assert_eq!(code_of(PublishAckReason::UnspecifiedError, "a/b"), code::UNSPECIFIED_ERROR);
        assert_eq!(code_of(PublishAckReason::NotAuthorized, "a/#"), code::NOT_AUTHORIZED);
    }
}
