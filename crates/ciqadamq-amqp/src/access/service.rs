//! The checks for a user of the authentication service. They are those that RabbitMQ makes.

use ciqadamq_core::ResourceAccess::{self, Configure, Read, Write};
use ciqadamq_core::{MQTT_EXCHANGE, QueueError, QueueRequest, ServiceAction, ServiceRefusal, ServiceRights};

use super::{check_prefix, denied};

pub(super) async fn request(rights: &dyn ServiceRights, queue: &str, request: &QueueRequest) -> Result<(), QueueError> {
    let access = match request {
        QueueRequest::Inspect | QueueRequest::Cancel => return Ok(()),
        QueueRequest::Declare(_) | QueueRequest::Delete { .. } => Configure,
        QueueRequest::Bind(key) | QueueRequest::Unbind(key) => {
            check(rights, ServiceAction::Queue(Write, queue)).await?;
            return use_key(rights, Read, key).await;
        }
        QueueRequest::Purge | QueueRequest::Consume { .. } | QueueRequest::Get => Read,
        _ => return Err(denied("this request is not known")),
    };
    check(rights, ServiceAction::Queue(access, queue)).await
}

/// Checks a routing key or a binding key on the exchange of MQTT.
pub(super) async fn use_key(rights: &dyn ServiceRights, access: ResourceAccess, key: &str) -> Result<(), QueueError> {
    check_prefix(key)?;
    use_exchange(rights, access, MQTT_EXCHANGE).await?;
    check(rights, ServiceAction::Key { access, exchange: MQTT_EXCHANGE, key }).await
}

pub(super) async fn use_exchange(
    rights: &dyn ServiceRights,
    access: ResourceAccess,
    name: &str,
) -> Result<(), QueueError> {
    check(rights, ServiceAction::Exchange(access, name)).await
}

async fn check(rights: &dyn ServiceRights, action: ServiceAction<'_>) -> Result<(), QueueError> {
    rights.check(action).await.map_err(|refusal| match refusal {
        ServiceRefusal::Denied => denied(refusal.to_string()),
        ServiceRefusal::Unavailable => QueueError::Unavailable(refusal.to_string()),
    })
}
