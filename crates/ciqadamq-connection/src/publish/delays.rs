//! Delayed messages. rmqtt-delayed parses their topics and has the settings, and the session log holds them.
//!
//! The leader publishes each one when it is due. Any node can take over, because only the first attempt has an effect.

mod sender;

use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_session_log::Payload;
use ciqadamq_session_state::{Audience, Blob, ConnectionId, Delay, Delayed, Inbound, Operation, Retain};
use rmqtt::types::{Publish, QoS};
use tokio::time::sleep;
use tracing::debug;

use self::sender::Sender;
use super::Publisher;
use crate::delivery::Dispatcher;
use crate::delivery::message::Message;
use crate::delivery::routing::Plan;
use crate::env::{Env, guarded};
use crate::replica::content;
use crate::replica::failure::Failure;
use crate::replica::{Commit, Flush};
use crate::sessions::Sessions;
use crate::sessions::view::View;

const PLUGIN: &str = "rmqtt-delayed";
const TICK: Duration = Duration::from_millis(100);
/// Due messages that share a commit.
const BATCH: usize = 64;

/// What happens to one more delayed message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Delay,
    PublishNow,
    Drop,
}

pub(crate) struct Delays {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    dispatcher: Arc<Dispatcher>,
    publisher: Arc<Publisher>,
}

impl Delays {
    pub(crate) fn new(
        env: Arc<Env>,
        sessions: Arc<Sessions>,
        dispatcher: Arc<Dispatcher>,
        publisher: Arc<Publisher>,
    ) -> Self {
        Self { env, sessions, dispatcher, publisher }
    }

    /// Whether this is a delayed message that the log can hold. The plugin keeps the others in memory.
    pub(crate) fn logs(&self, publish: &Publish) -> bool {
        publish.delay_interval.is_some()
            && publish.target_clientid.is_none()
            && self.sessions.replica().has_operations()
    }

    /// Applies the plugin's `publish_max` and `publish_immediate`, as if `uncommitted` more messages were stored.
    pub(crate) async fn verdict(&self, uncommitted: usize) -> Verdict {
        let settings = self.env.scx().plugins.get_config(PLUGIN).await.unwrap_or_default();
        let count = self.sessions.replica().read(|state| state.delayed_count()) + uncommitted;
        match settings["publish_max"].as_u64() {
            Some(max) if count as u64 >= max && settings["publish_immediate"] == false => Verdict::Drop,
            Some(max) if count as u64 >= max => Verdict::PublishNow,
            _ => Verdict::Delay,
        }
    }

    /// Proposes a delayed message. A client's comes with its connection, and its exchange if it has QoS 2.
    pub(crate) async fn propose(
        &self,
        message: &Message,
        publisher: Option<(ConnectionId, Option<Inbound>)>,
    ) -> Result<Commit, Failure> {
        let replica = self.sessions.replica();
        replica.check_disk()?;
        let secs = message.publish.delay_interval.unwrap_or_default();
        let flush = Flush::now_if(message.publish.qos != QoS::AtMostOnce);
        let message = *self.dispatcher.encode(message, &[], Retain::No, Plan::to(Audience::All))?;
        match publisher {
            Some((connection, inbound)) => {
                replica.submit(flush, |node| node.delay(connection, message, secs, inbound)).await
            }
            None => {
                replica
                    .propose_operation(Operation::Delay(Box::new(Delay { message, secs, publisher: None })), None)
                    .await
            }
        }
    }

    /// Runs until it is cancelled.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut installed = Weak::new();
        loop {
            // The plugin replaces rmqtt's sender whenever it is started or stopped.
            if installed.strong_count() == 0 && self.env.scx().extends.delayed_sender().await.enable() {
                installed = Sender::install(&self).await;
            }
            let due = self.due();
            let is_idle = due.len() < BATCH;
            let published = self.publish(due).await;
            if published.inspect_err(|reason| debug!(%reason, "delayed messages will be published later")).is_err()
                || is_idle
            {
                sleep(TICK).await;
            }
        }
    }

    fn due(&self) -> Vec<(Delayed, Option<Payload>)> {
        let log = &self.sessions.replica().log;
        if !log.leads() || log.fault().is_some() {
            return Vec::new();
        }
        let now = log.now();
        self.sessions.replica().read(|state| {
            let due = state.delayed_after(None).take_while(|(delayed, _)| delayed.due_at <= now).take(BATCH);
            due.map(|(delayed, _)| (delayed, log.payload(delayed.payload))).collect()
        })
    }

    async fn publish(&self, due: Vec<(Delayed, Option<Payload>)>) -> Result<(), Failure> {
        let mut last_commit = None;
        for (delayed, payload) in due {
            let content = content::read(vec![payload]).await?.pop().unwrap_or_default();
            let operation = Operation::PublishDelayed(delayed, guarded(self.prepare(&content)).await);
            last_commit = Some(self.sessions.replica().propose_operation(operation, None).await?);
        }
        match last_commit {
            Some(commit) => commit.done().await.map(drop),
            None => Ok(()),
        }
    }

    async fn prepare(&self, content: &Blob) -> Option<Box<ciqadamq_session_state::Message>> {
        let Message { from, publish, .. } = content::decode(&content.0)?;
        let engine = self.sessions.engine_of(&View { client_id: (*from.client_id).into(), ..View::default() })?;
        // Its expiry starts when its delay ends.
        let publish = publish.create_time(self.sessions.replica().log.now());
        self.publisher.prepare(&engine, Arc::new(Message::new(from, publish))).await
    }
}
