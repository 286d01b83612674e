//! The earlier messages that a new subscription is sent: Retained Messages, and those of rmqtt-message-storage.
//!
//! The log itself replays its Retained Messages to persistent sessions. A clean session gets them at once if they are
//! few and quickly found, and otherwise through a cursor.

use std::sync::Arc;

use rmqtt::types::{ClientId, MsgID, QoS, Subscribe};
use tokio::task::yield_now;
use tracing::warn;

use crate::base::env::Env;
use crate::base::mailbox::queue::Mark;
use crate::base::mailbox::retained::{Cursor, VISITS_PER_LOCK};
use crate::base::message::{MESSAGE_OVERHEAD, Message};
use crate::delivery::Dispatcher;
use crate::delivery::cluster::Cluster;
use crate::replica::Replica;
use crate::sessions::retention::Retention;
use crate::sessions::session::Session;

/// The Retained Messages in the log are read at once if the queue is no larger than this with them.
const AT_ONCE_BYTES: usize = 64 * 1024;

/// Finds earlier messages and queues them.
pub(crate) struct Replay {
    env: Arc<Env>,
    cluster: Arc<Cluster>,
    dispatcher: Arc<Dispatcher>,
    replica: Arc<Replica>,
    retention: Arc<Retention>,
}

impl Replay {
    pub(crate) fn new(
        env: Arc<Env>,
        cluster: Arc<Cluster>,
        dispatcher: Arc<Dispatcher>,
        replica: Arc<Replica>,
        retention: Arc<Retention>,
    ) -> Self {
        Self { env, cluster, dispatcher, replica, retention }
    }

    /// Queues the earlier messages ahead of all that arrived since `mark`, so that the client sees the latest value
    /// last.
    pub(crate) async fn replay(&self, session: &Session, subscriptions: Vec<(Subscribe, bool)>, mut mark: Mark) {
        let (client_id, mut last_commit) = (&session.engine.id.client_id, None);
        for (subscription, mut with_retained) in subscriptions {
            if with_retained && self.needs_cursor(session, &subscription) {
                let cursor = Cursor::new(subscription.clone(), self.replica.read(|state| state.last_id()));
                self.dispatcher.insert_cursor(&session.mailbox, mark, cursor).await;
                with_retained = false;
            }
            let messages =
                self.earlier_messages(client_id, &subscription, with_retained).await.unwrap_or_else(|error| {
                    if let Some(suppressed) = self.env.log_budget().spend() {
                        warn!(client_id = &**client_id, %error, suppressed, "retained messages could not be read");
                    }
                    Vec::new()
                });
            if messages.is_empty() {
                continue;
            }
            let mut direct = Vec::new();
            for message in messages {
                let delivery = message.replay_to(&subscription, self.env.listener().message_expiry_interval);
                if session.is_persistent && delivery.qos != QoS::AtMostOnce {
                    let queued =
                        self.dispatcher.queue_in_log(session.handle.session, Some(session.identity), &delivery);
                    last_commit = queued.await.or(last_commit);
                } else {
                    direct.push(delivery);
                }
            }
            self.dispatcher.insert(&session.mailbox, &mut mark, direct).await;
            yield_now().await;
        }
        if let Some(commit) = last_commit
            && let Err(reason) = commit.done().await
            && let Some(suppressed) = self.env.log_budget().spend()
        {
            warn!(client_id = &**client_id, %reason, suppressed, "retained messages could not be queued");
        }
    }

    fn needs_cursor(&self, session: &Session, subscription: &Subscribe) -> bool {
        if !self.retention.logs_retained() {
            return false;
        }
        let queued_bytes = session.mailbox.with(|state| state.queue.bytes());
        let now = self.dispatcher.now();
        let mut found_bytes = 0;
        let step = self.replica.read(|state| {
            state.search_retained(&subscription.topic_filter, "", VISITS_PER_LOCK, now, |retained| {
                found_bytes += MESSAGE_OVERHEAD + retained.delivery.size as usize;
            })
        });
        step.resume_after.is_some() || found_bytes > 0 && queued_bytes + found_bytes > AT_ONCE_BYTES
    }

    async fn earlier_messages(
        &self,
        client_id: &ClientId,
        subscription: &Subscribe,
        with_retained: bool,
    ) -> anyhow::Result<Vec<Message>> {
        let (extends, filter) = (&self.env.scx().extends, &subscription.topic_filter);
        let (mut messages, mut retained_ids) = (Vec::new(), Vec::<MsgID>::new());
        if with_retained && extends.retain().await.enable() {
            for (topic, retained) in extends.retain().await.get(filter).await? {
                let mut publish = retained.publish.create_time(self.dispatcher.now());
                (publish.topic, publish.retain) = (topic, true);
                retained_ids.extend(retained.msg_id);
                messages.push(Message::new(retained.from, publish));
            }
        }
        if extends.message_mgr().await.enable() {
            let group = subscription.opts.shared_group();
            let history = self.cluster.engine_table().message_load(client_id, filter, group).await?;
            for (msg_id, from, mut publish) in history.into_iter().filter(|(id, ..)| !retained_ids.contains(id)) {
                let recipient = (client_id.clone(), group.map(|group| (filter.clone(), group.clone())));
                self.cluster.mark_forwarded(from.node_id, msg_id, vec![recipient]).await;
                publish.retain = false;
                messages.push(Message::new(from, publish));
            }
        }
        Ok(messages)
    }
}
