//! Takes a connection's messages to the broker, once they have their memory.

use ciqadamq_memory_pool::Permit;

use super::AmqpClient;
use crate::intake::Admitted;
use crate::mapping;
use crate::protocol::{Exception, Published};

impl AmqpClient {
    pub(super) async fn go_on(&mut self, admitted: Admitted) {
        match admitted {
            Admitted::Upload => self.amqp.allocate_upload(),
            Admitted::Message(published, permit) => self.publish(*published, permit).await,
        }
    }

    async fn publish(&mut self, mut published: Published, permit: Option<Permit>) {
        let Some(session) = &mut self.session else { return };
        let key = published.key.clone();
        let publishing = async {
            let exchanges = self.server.exchanges();
            let list = mapping::take_list(&mut published, &**session)?;
            let idempotency_key = mapping::take_key(&mut published, &**session)?;
            let purpose = mapping::take_purpose(&mut published, &**session);
            let mut routing = mapping::routing(&published, exchanges)?;
            // Repeat until nothing is removed. Removing a header can change the route through a headers exchange, and
            // the route decides which headers may stay.
            while mapping::has_broker_headers(&published)
                && mapping::remove_broker_headers(&mut published, self.access.kept_headers(&**session, &routing))
            {
                routing = mapping::routing(&published, exchanges)?;
            }
            self.access.check_reply_addresses(&**session, &published).await?;
            let priority = published.properties.priority().unwrap_or(0);
            let mut publication = mapping::to_mqtt(published, &routing)?;
            if let Some(list) = &list {
                mapping::attach_list(&mut publication, list)?;
            }
            for (name, value) in idempotency_key.into_iter().chain(purpose) {
                mapping::attach_directive(&mut publication, name, value);
            }
            self.access.check_publish(&**session, &publication, &routing).await?;
            session.publish(publication, routing, priority).await
        };
        match publishing.await {
            Ok(()) => {
                self.server.metrics.published.inc();
                // A user that exceeds its rate must not hold the pool while it waits.
                self.intake.note_published(permit.filter(|_| !session.awaits_turn()));
            }
            Err(error) => self.amqp.refuse_publish(Exception::of(&error, &format!("routing key '{key}'"))),
        }
    }
}
