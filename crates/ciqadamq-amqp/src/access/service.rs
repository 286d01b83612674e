//! The checks for a user of the authentication service. They are the same checks that RabbitMQ makes.
//!
//! A service cannot say that a user may publish with every key. Any request that needs that right on the MQTT exchange
//! is therefore refused.

use ciqadamq_core::ResourceAccess::{self, Configure, Read, Write};
use ciqadamq_core::{
    ExchangeKind, ExchangeName, ExchangeRequest, Publication, QueueError, QueueRequest, Queues, Routing, ServiceAction,
    ServiceRefusal, ServiceRights,
};
use rmqtt::types::Publish;

use super::{check_prefix, denied, needs_key_check};

pub(super) struct Service<'a> {
    pub(super) rights: &'a dyn ServiceRights,
    pub(super) queues: &'a dyn Queues,
}

impl Service<'_> {
    pub(super) async fn request(&self, queue: &str, request: &QueueRequest) -> Result<(), QueueError> {
        if let Some(binding) = request.binding() {
            self.check(ServiceAction::Queue(Write, queue)).await?;
            return self.use_key(Read, &binding.source, &binding.key).await;
        }
        if let Some(target) = request.declaration().and_then(|declaration| declaration.dead_lettering) {
            self.check(ServiceAction::Queue(Read, queue)).await?;
            self.forward_to(&target.exchange).await?;
        }
        let access = match request {
            QueueRequest::Inspect | QueueRequest::Cancel => return Ok(()),
            QueueRequest::Declare(_)
            | QueueRequest::DeclareWith(_)
            | QueueRequest::DeclareFully(..)
            | QueueRequest::Delete { .. } => Configure,
            QueueRequest::Purge | QueueRequest::Consume { .. } | QueueRequest::Get => Read,
            _ => return Err(denied("this request is not known")),
        };
        self.check(ServiceAction::Queue(access, queue)).await
    }

    pub(super) async fn exchange_request(
        &self,
        name: &ExchangeName,
        request: &ExchangeRequest,
    ) -> Result<(), QueueError> {
        match request {
            ExchangeRequest::Declare(settings) => {
                if let Some(alternate) = &settings.alternate {
                    self.use_exchange(Read, name).await?;
                    self.forward_to(alternate).await?;
                }
                self.use_exchange(Configure, name).await
            }
            ExchangeRequest::Delete { .. } => self.use_exchange(Configure, name).await,
            ExchangeRequest::Bind(binding) | ExchangeRequest::Unbind(binding) => {
                self.forward_to(name).await?;
                self.use_key(Read, &binding.source, &binding.key).await
            }
        }
    }

    pub(super) async fn publish(&self, message: &Publication<Publish>, routing: &Routing) -> Result<(), QueueError> {
        let exchange = &routing.address.exchange;
        if message.message.target_clientid.is_some() {
            return Err(denied("a user of the authentication service may not publish to the queue of a session"));
        }
        if *exchange != ExchangeName::Mqtt {
            self.use_key(Write, exchange, &message.key).await?;
        }
        if needs_key_check(message, routing) {
            self.use_key(Write, &ExchangeName::Mqtt, &message.key).await?;
        }
        Ok(())
    }

    /// Whether the user may read a queue or publish to it. Fails if the service gives no verdict.
    pub(super) async fn may_use_queue(&self, queue: &str) -> Result<bool, QueueError> {
        let exchange = ExchangeName::Default;
        for action in [ServiceAction::Queue(Read, queue), ServiceAction::Exchange(Write, exchange.resource())] {
            match self.check(action).await {
                Err(QueueError::Denied(_)) => {}
                verdict => return verdict.map(|()| true),
            }
        }
        Ok(false)
    }

    /// Checks an exchange, and for a topic exchange also a routing key or a binding key.
    pub(super) async fn use_key(
        &self,
        access: ResourceAccess,
        name: &ExchangeName,
        key: &str,
    ) -> Result<(), QueueError> {
        if *name == ExchangeName::Mqtt {
            check_prefix(key)?;
        }
        self.use_exchange(access, name).await?;
        // Refuse a missing exchange, because it could have become a topic exchange by the time that the request
        // applies.
        let settings = self.queues.exchanges().exchange(name);
        if settings.ok_or_else(|| QueueError::NoExchange(name.as_str().into()))?.kind == ExchangeKind::Topic {
            self.check(ServiceAction::Key { access, exchange: name.resource(), key }).await?;
        }
        Ok(())
    }

    async fn forward_to(&self, name: &ExchangeName) -> Result<(), QueueError> {
        if *name == ExchangeName::Mqtt {
            return Err(denied("a user of the authentication service may not forward messages to the MQTT exchange"));
        }
        self.use_exchange(Write, name).await
    }

    async fn use_exchange(&self, access: ResourceAccess, name: &ExchangeName) -> Result<(), QueueError> {
        self.check(ServiceAction::Exchange(access, name.resource())).await
    }

    async fn check(&self, action: ServiceAction<'_>) -> Result<(), QueueError> {
        self.rights.check(action).await.map_err(|refusal| match refusal {
            ServiceRefusal::Denied => denied(refusal.to_string()),
            ServiceRefusal::Unavailable => QueueError::Unavailable(refusal.to_string()),
        })
    }
}
