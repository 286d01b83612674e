//! The checks for a RabbitMQ user, whose regexes [`Permissions`] evaluates.

use ciqadamq_core::{
    Binding, ExchangeName, ExchangeRequest, Permissions, Principal, Publication, QueueError, QueueRequest, Routing,
    Ruling,
};
use rmqtt::types::Publish;

use super::{check_prefix, denied, needs_key_check};

pub(super) fn request(
    principal: &Principal,
    permissions: &Permissions,
    queue: &str,
    request: &QueueRequest,
) -> Result<(), QueueError> {
    request.binding().as_ref().map_or(Ok(()), check_binding_prefix)?;
    permissions.queue_request(&principal.subject(), queue, request).map_or(Ok(()), allowed)
}

pub(super) fn exchange_request(
    principal: &Principal,
    permissions: &Permissions,
    name: &ExchangeName,
    request: &ExchangeRequest,
) -> Result<(), QueueError> {
    if let ExchangeRequest::Bind(binding) | ExchangeRequest::Unbind(binding) = request {
        check_binding_prefix(binding)?;
    }
    allowed(permissions.exchange_request(&principal.subject(), name, request))
}

pub(super) fn publish(
    principal: &Principal,
    permissions: &Permissions,
    message: &Publication<Publish>,
    routing: &Routing,
) -> Result<(), QueueError> {
    let exchange = &routing.address.exchange;
    let key = &message.key;
    if *exchange != ExchangeName::Mqtt {
        allowed(permissions.write_to(&principal.subject(), exchange, key))?;
    }
    // A message for one session bypasses that session's subscriptions, so it needs the right to write every key.
    if message.message.target_clientid.is_some() {
        allowed(permissions.write_every_key(&ExchangeName::Mqtt))?;
    }
    if needs_key_check(message, routing) {
        check_prefix(key)?;
        allowed(permissions.write_to(&principal.subject(), &ExchangeName::Mqtt, key))?;
    }
    Ok(())
}

/// Whether the user may publish on this route with every key.
pub(super) fn may_forward(permissions: &Permissions, routing: &Routing) -> bool {
    let may_write = |exchange: &ExchangeName| permissions.write_every_key(exchange).allowed;
    may_write(&routing.address.exchange) && (!routing.may_enter_mqtt || may_write(&ExchangeName::Mqtt))
}

/// Checks that the user may read a key of the MQTT exchange.
pub(super) fn read_key(principal: &Principal, permissions: &Permissions, key: &str) -> Result<(), QueueError> {
    check_prefix(key)?;
    allowed(permissions.read(&principal.subject(), key))
}

fn check_binding_prefix(binding: &Binding) -> Result<(), QueueError> {
    if binding.source == ExchangeName::Mqtt { check_prefix(&binding.key) } else { Ok(()) }
}

fn allowed(ruling: Ruling<'_>) -> Result<(), QueueError> {
    if ruling.allowed {
        return Ok(());
    }
    // The error does not reveal the regex. The operator finds it with `ciqadamq users show`.
    Err(denied(format!("access refused by the user's permissions: {}", ruling.rule.replace('_', " "))))
}
