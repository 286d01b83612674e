//! Idempotency keys. The log decides whether a keyed message is a repeat, and serves all its recipients.

use std::collections::BTreeSet;

use ciqadamq_core::{
    ExchangeName, IDEMPOTENCY_KEY_BYTES_MAX, IDEMPOTENCY_PROPERTY, KeyFault, USER_PROPERTIES_MAX, UserId, UserList,
};
use ciqadamq_session_state::{Idempotency, IdempotencyKey};
use rmqtt::types::Publish;

use super::{Origin, Publisher};
use crate::base::message::Message;
use crate::delivery::routing::Routed;

impl Publisher {
    /// While keys are on, removes their property from a message, and returns the key of a trusted sender.
    #[inline]
    pub(super) fn take_key(&self, publish: &mut Publish, is_trusted: bool) -> Result<Option<Box<str>>, KeyFault> {
        if self.replica.log.has_idempotency_keys() { take_property(publish, is_trusted) } else { Ok(None) }
    }

    /// Whether a message is known to be a repeat. Plugins keep retained and archived messages before the log can say that.
    pub(super) fn is_repeat(&self, message: &Message, key: Option<IdempotencyKey>) -> bool {
        let Some(key) = key.filter(|_| message.publish.retain || !self.unused_hooks().delivery) else { return false };
        let now = self.replica.log.now();
        self.replica.read(|state| state.has_idempotency_key(key, now))
    }
}

impl Routed {
    /// See [`Self::leave_to_log`].
    pub(super) fn relay_through_log(&mut self, key: IdempotencyKey) -> Idempotency {
        Idempotency { key, has_clean_subscribers: self.leave_to_log() }
    }
}

pub(crate) fn check_key(key: &str) -> Result<Box<str>, KeyFault> {
    if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) { Ok(key.into()) } else { Err(KeyFault::Malformed) }
}

/// The digest of a message's key, destination and set of userids. It is stored, so its parts must not change.
#[inline]
pub(super) fn digest(message: &Message, list: Option<&UserList>, origin: &Origin<'_>) -> Option<IdempotencyKey> {
    let key = message.idempotency_key.as_deref()?;
    let destination = match origin {
        Origin::Amqp { envelope, .. }
            if !envelope.reaches_mqtt || envelope.routing.address.exchange != ExchangeName::Mqtt =>
        {
            let address = &envelope.routing.address;
            ["exchange", address.exchange.as_str(), &address.key]
        }
        _ => ["topic", &message.publish.topic, message.publish.target_clientid.as_deref().unwrap_or_default()],
    };
    let userids: BTreeSet<_> = list.into_iter().flat_map(UserList::userids).map(UserId::as_str).collect();
    Some(IdempotencyKey::new([key].into_iter().chain(destination).chain(userids)))
}

fn take_property(publish: &mut Publish, is_trusted: bool) -> Result<Option<Box<str>>, KeyFault> {
    let is_delayed = publish.delay_interval.is_some();
    let pairs = publish.properties.as_mut().map(|properties| &mut properties.user_properties);
    // A user's message with too many properties keeps them all, so that it is still refused.
    let Some(pairs) = pairs.filter(|pairs| is_trusted || pairs.len() <= USER_PROPERTIES_MAX) else { return Ok(None) };
    let mut keys = pairs.extract_if(.., |(name, _)| &**name == IDEMPOTENCY_PROPERTY);
    match (keys.next().filter(|_| is_trusted), keys.count()) {
        (None, _) => Ok(None),
        (Some(_), 1..) => Err(KeyFault::Repeated),
        (Some(_), 0) if is_delayed => Err(KeyFault::Delayed),
        (Some((_, key)), 0) => check_key(&key).map(Some),
    }
}
