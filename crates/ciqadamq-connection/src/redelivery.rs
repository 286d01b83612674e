//! Gives the unacknowledged messages of an ended session to other members of its Shared Subscriptions.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_store::Notes;
use rmqtt::types::Reason;
use tokio::time::{Instant, sleep};

use crate::broker::Broker;
use crate::message::Delivery;

/// How long messages wait for a group without members, which covers a worker that reconnects with a clean session.
const MEMBER_WAIT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);

impl Broker {
    /// Routes each delivery again within its group. Returns those that found no member, in order.
    pub(crate) async fn redeliver(self: &Arc<Self>, deliveries: Vec<Delivery>) -> Vec<Delivery> {
        let (mut batch, mut left, mut empty_groups) = (Vec::new(), Vec::new(), Vec::new());
        for delivery in deliveries {
            // A member that joins halfway must not get later messages before earlier ones.
            if let Some(message) = delivery.message.clone().filter(|_| !empty_groups.contains(&delivery.share)) {
                let mut routed = self.route(message, None).await;
                routed.targets.retain(|(_, target)| target.share == delivery.share);
                routed.unassigned.clear();
                if !routed.targets.is_empty() {
                    batch.push(routed);
                    continue;
                }
                empty_groups.push(delivery.share.clone());
            }
            left.push(delivery);
        }
        self.metrics.redelivered.inc_by(batch.len() as u64);
        self.forward(batch, Notes::default()).await;
        left
    }

    /// Keeps trying in a task that ends after [`MEMBER_WAIT`].
    pub(crate) fn redeliver_later(self: &Arc<Self>, mut deliveries: Vec<Delivery>) {
        if deliveries.is_empty() {
            return;
        }
        let broker = self.clone();
        tokio::spawn(async move {
            let deadline = Instant::now() + MEMBER_WAIT;
            loop {
                deliveries = broker.redeliver(deliveries).await;
                if deliveries.is_empty() || Instant::now() >= deadline {
                    break;
                }
                sleep(RETRY_INTERVAL).await;
            }
            broker.metrics.undeliverable.inc_by(deliveries.len() as u64);
            for delivery in deliveries {
                let (from, publish) = delivery.to_publish(None);
                broker.scx.extends.hook_mgr().message_dropped(None, from, publish, Reason::ConnectRemoteClose).await;
            }
        });
    }
}
