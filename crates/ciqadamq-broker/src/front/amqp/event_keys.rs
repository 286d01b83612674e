//! Restricts the routing keys of events to superusers, in every exchange and even without the ACL.

use ciqadamq_core::{Binding, ExchangeName, QueueConnection as _, QueueError, QueueRequest};

use super::QueueClient;
use crate::sessions::access::event_topics;

const REFUSAL: &str = "only superusers may use the keys of events";

impl QueueClient {
    pub(super) fn check_routing_key(&self, key: &str) -> Result<(), QueueError> {
        self.check_event_key("publish", key)
    }

    /// Checks bindings to the MQTT exchange, where events start. An event that reaches another exchange is checked when
    /// it is delivered.
    pub(super) fn check_binding_key(&self, binding: &Binding) -> Result<(), QueueError> {
        if binding.source == ExchangeName::Mqtt { self.check_event_key("subscribe", &binding.key) } else { Ok(()) }
    }

    pub(super) fn check_keys_of(&self, request: &QueueRequest) -> Result<(), QueueError> {
        match request {
            QueueRequest::Bind(key) => self.check_binding_key(&Binding::to_mqtt(key)),
            QueueRequest::BindTo(binding) => self.check_binding_key(binding),
            _ => {
                let declaration = request.declaration().unwrap_or_default();
                declaration.event_key().map_or(Ok(()), |key| self.check_routing_key(key))
            }
        }
    }

    fn check_event_key(&self, action: &'static str, key: &str) -> Result<(), QueueError> {
        if event_topics::allows(self.broker.owners(), key, self.is_superuser()) {
            return Ok(());
        }
        self.report_denial(action, key, REFUSAL);
        Err(QueueError::Denied(REFUSAL.into()))
    }
}
