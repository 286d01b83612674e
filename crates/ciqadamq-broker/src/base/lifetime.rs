//! Decides whether a message that is about to be sent has expired, and which Message Expiry Interval it gets otherwise.

use std::num::NonZeroU32;
use std::time::Duration;

use ciqadamq_protocol::Expiry;
use ciqadamq_session_state::Millis;
use rmqtt::types::{MessageExpiryCheckResult, QoS};

use crate::base::message::{Delivery, seconds};

/// The result of MessageExpiryCheck if it has no handler.
pub(crate) fn remaining_lifetime(delivery: &Delivery, expiry_max: Duration, now: Millis) -> MessageExpiryCheckResult {
    let message = &delivery.message;
    let lifetime =
        message.expiry_interval().map_or(expiry_max.as_millis() as Millis, |secs| Millis::from(secs.get()) * 1000);
    if lifetime == 0 {
        return MessageExpiryCheckResult::Remaining(None);
    }
    let age =
        message.publish.create_time.map_or(0, |created| now.saturating_sub(created) - delivery.extension(expiry_max));
    match lifetime.saturating_sub(age) {
        left @ 1.. => MessageExpiryCheckResult::Remaining(NonZeroU32::new((left / 1000) as u32)),
        _ => MessageExpiryCheckResult::Expiry,
    }
}

/// The Message Expiry Interval to send. `None` if the message has expired.
pub(crate) fn expiry(
    delivery: &Delivery,
    dup: bool,
    remaining: MessageExpiryCheckResult,
    expiry_max: Duration,
    now: Millis,
) -> Option<Expiry> {
    // A QoS 2 exchange that has begun must be completed, even if the message has expired (MQTT-4.3.3-7).
    let has_begun = dup && delivery.qos == QoS::ExactlyOnce;
    if (remaining.is_expiry() || delivery.expires_at <= now) && !has_begun {
        return None;
    }
    let remaining = remaining.message_expiry_interval().map(NonZeroU32::get);
    Some(match delivery.message.expiry_interval() {
        // A Retained Message stays valid for as long as its publisher says, so the node's limit does not shorten it.
        Some(_) if delivery.message.publish.retain => Expiry::Publisher(remaining.unwrap_or(0)),
        Some(own) if seconds(delivery.message.lifetime(expiry_max)) < own.get() => {
            // The queue's deadline has the node's limit, unless the message has waited in a declared group.
            let left_secs = u32::try_from(delivery.expires_at.saturating_sub(now).max(0) / 1000).unwrap_or(u32::MAX);
            Expiry::Publisher(remaining.unwrap_or(0).min(left_secs).max(1))
        }
        Some(_) => Expiry::Publisher(remaining.unwrap_or(0)),
        None if delivery.message.publish.retain || delivery.expires_at == Millis::MAX => Expiry::None,
        None => remaining.map_or(Expiry::None, Expiry::Server),
    })
}
