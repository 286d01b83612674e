//! Delayed messages. rmqtt-delayed parses their topics and has the settings, and the session log holds them.
//!
//! The leader publishes each one when it is due. A new leader can safely repeat that, because only the first attempt
//! has an effect.

mod sender;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use ciqadamq_core::Principal;
use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_protocol::code;
use ciqadamq_session_log::Payload;
use ciqadamq_session_state::{
    Audience, ConnectionId, Delay, Delayed, DiscardCause, HolderKind, Inbound, Operation, Owner, Retain, State,
    Submitter,
};
use rmqtt::types::{Publish, QoS};
use tracing::debug;

use self::sender::LogSender;
use super::{Publisher, Refused};
use crate::base::env::{Env, guarded};
use crate::base::failure::Failure;
use crate::base::limits::NEAR_LIMIT;
use crate::base::limits::holder::Holder;
use crate::base::message::Message;
use crate::delivery::Dispatcher;
use crate::delivery::routing::Plan;
use crate::replica::view::View;
use crate::replica::{Commit, Flush, content};
use crate::sessions::Sessions;
use crate::sessions::access::owners::Owners;

const PLUGIN: &str = "rmqtt-delayed";
const OVERFLOW_KEY: &str = "publish_immediate";
const TICK: Duration = Duration::from_millis(100);
/// The most due messages that share a commit.
const BATCH: usize = 64;
/// A number from this value on is a Unix time and not a delay. The value is a day in 2001, or a delay of 31 years.
const UNIX_TIME_MIN: u32 = 1_000_000_000;

/// What to do with a new delayed message.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum DelayVerdict {
    Delay,
    PublishNow,
    Refuse,
}

struct DueMessage {
    delayed: Delayed,
    payload: Option<Payload>,
    owner: Option<Owner>,
}

pub(crate) struct Delays {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    owners: Arc<Owners>,
    dispatcher: Arc<Dispatcher>,
    publisher: Arc<Publisher>,
    /// Whether the plugin's settings have `publish_immediate`. Its own default is `true`, which nobody should get unasked.
    has_chosen_overflow: AtomicBool,
}

impl Delays {
    pub(crate) fn new(
        env: Arc<Env>,
        sessions: Arc<Sessions>,
        owners: Arc<Owners>,
        dispatcher: Arc<Dispatcher>,
        publisher: Arc<Publisher>,
    ) -> Self {
        Self { env, sessions, owners, dispatcher, publisher, has_chosen_overflow: AtomicBool::new(false) }
    }

    /// Whether this is a delayed message that the log can hold. The plugin keeps the others in memory.
    pub(crate) fn logs(&self, publish: &Publish) -> bool {
        publish.delay_interval.is_some()
            && publish.target_clientid.is_none()
            && self.sessions.replica().has_operations()
    }

    /// Applies the limits of a user who is not a superuser. The log checks the number again.
    pub(crate) fn check_user(&self, user: &Principal, publish: &Publish) -> Result<(), Refused> {
        let secs_max = self.env.settings().delay_secs_max;
        if secs_max > 0 && self.delay_secs(publish) > secs_max {
            return Err(self.refuse(&user.username, "the delay is over limits.max_delay_secs"));
        }
        let has_too_many = |state: &State| {
            let count_max = state.settings().delayed_per_user as usize;
            let count_with_new = state.delayed_count_of(&user.username) + 1;
            if count_max == 0 || (count_with_new as f64) < count_max as f64 * NEAR_LIMIT {
                return false;
            }
            let discards = &self.env.metrics().discards;
            let holder = Holder::new(HolderKind::User, user.userid.as_str());
            let is_over = count_with_new > count_max;
            if is_over {
                discards.note_refusal(state, &holder, DiscardCause::DelayedLimit);
            } else {
                discards.note_near_limit(state, &holder, DiscardCause::DelayedLimit);
            }
            is_over
        };
        if self.sessions.replica().read(has_too_many) {
            return Err(self.refuse(&user.username, "the user has reached limits.delayed_per_user"));
        }
        Ok(())
    }

    fn refuse(&self, username: &str, reason: &'static str) -> Refused {
        if let Some(suppressed) = self.env.log_budget().spend_for(reason) {
            tracing::warn!(username, reason, suppressed, "delayed message refused");
        }
        Refused::new(code::QUOTA_EXCEEDED, reason)
    }

    /// The delay of a message. A number that is too large for a delay is the Unix time at which to publish, as in EMQX.
    fn delay_secs(&self, publish: &Publish) -> u32 {
        let number = publish.delay_interval.unwrap_or_default();
        if number < UNIX_TIME_MIN {
            return number;
        }
        let millis = i64::from(number) * 1000 - self.sessions.replica().log.now();
        millis.max(0).unsigned_abs().div_ceil(1000).try_into().unwrap_or(u32::MAX)
    }

    /// Applies the plugin's `publish_max` and `publish_immediate`, as if `uncommitted` more messages were stored.
    pub(crate) async fn verdict(&self, uncommitted: usize) -> DelayVerdict {
        let settings = self.env.scx().plugins.get_config(PLUGIN).await.unwrap_or_default();
        let count = self.sessions.replica().read(|state| state.delayed_count()) + uncommitted;
        if settings["publish_max"].as_u64().is_none_or(|max| (count as u64) < max) {
            DelayVerdict::Delay
        } else if settings[OVERFLOW_KEY] == true && self.has_chosen_overflow.load(Ordering::Relaxed) {
            DelayVerdict::PublishNow
        } else {
            DelayVerdict::Refuse
        }
    }

    /// Logs a [`DelayVerdict::Refuse`].
    pub(crate) fn refuse_overflow(&self, username: &str) -> Refused {
        self.refuse(username, "the cluster has reached publish_max of rmqtt-delayed")
    }

    /// Proposes a delayed message. For a client's message, `publisher` has the connection and, at QoS 2, the exchange.
    pub(crate) async fn propose(
        &self,
        message: &Message,
        publisher: Option<(ConnectionId, Option<Inbound>)>,
    ) -> Result<Commit, Failure> {
        let replica = self.sessions.replica();
        replica.check_disk()?;
        let secs = self.delay_secs(&message.publish);
        let flush = Flush::now_if(message.publish.qos != QoS::AtMostOnce);
        let message = self.dispatcher.encode(message, &[], Retain::No, Plan::to(Audience::All))?;
        let submitter = publisher.map_or(Submitter::Node, |(connection, _)| Submitter::Connection(connection));
        replica.wait_if_large(submitter, &message).await?;
        match publisher {
            Some((connection, inbound)) => {
                replica.submit(submitter, flush, |node| node.delay(connection, message, secs, inbound)).await
            }
            None => {
                replica
                    .propose_operation(Operation::Delay(Box::new(Delay { message, secs, publisher: None })), None)
                    .await
            }
        }
    }

    /// Publishes the due messages whenever this node is the leader. Runs until it is cancelled.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut installed = Weak::new();
        loop {
            // Install our sender again if it is gone. The plugin replaces rmqtt's sender whenever it is started or
            // stopped.
            if installed.strong_count() == 0 && self.env.scx().extends.delayed_sender().await.enable() {
                let written = self.env.scx().plugins.read_config::<serde_json::Value>(PLUGIN);
                let has_key = written.is_ok_and(|settings| settings.get(OVERFLOW_KEY).is_some());
                self.has_chosen_overflow.store(has_key, Ordering::Relaxed);
                installed = LogSender::install(&self).await;
            }
            let due = self.due();
            let is_idle = due.len() < BATCH;
            let published = self.publish(due).await;
            if published.inspect_err(|reason| debug!(%reason, "delayed messages will be published later")).is_err()
                || is_idle
            {
                sleep_to_tick(TICK).await;
            }
        }
    }

    fn due(&self) -> Vec<DueMessage> {
        let log = &self.sessions.replica().log;
        if !log.leads() || log.fault().is_some() {
            return Vec::new();
        }
        let now = log.now();
        self.sessions.replica().read(|state| {
            // Nothing is due during a restore, which may not have brought the recipients back yet.
            let is_due = |delayed: &Delayed| delayed.due_at <= now && !state.is_restoring();
            let due = state.delayed_after(None).map(|(delayed, _)| delayed).take_while(is_due).take(BATCH);
            let describe = |delayed: Delayed| DueMessage {
                delayed,
                payload: log.payload(delayed.payload),
                owner: state.delayed_owner(delayed).cloned(),
            };
            due.map(describe).collect()
        })
    }

    async fn publish(&self, due: Vec<DueMessage>) -> Result<(), Failure> {
        let mut commits = Vec::with_capacity(due.len());
        for DueMessage { delayed, payload, owner } in due {
            let content = content::read(vec![payload]).await?.pop().unwrap_or_default();
            let mut message = content::decode(&content.0);
            if let Some((owner, Message { from, publish, .. })) = owner.as_ref().zip(message.as_ref())
                && !self.owners.may_publish(owner, &from.client_id, &publish.topic)?
            {
                let refused = Refused::new(code::NOT_AUTHORIZED, "the user may no longer publish the delayed message");
                if let Some(message) = message.take() {
                    guarded(async { drop(self.publisher.refuse(&message, &refused).await) }).await;
                }
            }
            let operation = Operation::PublishDelayed(delayed, guarded(self.prepare(message)).await);
            commits.push(self.sessions.replica().propose_operation_for(Submitter::Store, operation, None).await?);
        }
        for commit in commits {
            commit.done().await?;
        }
        Ok(())
    }

    async fn prepare(&self, message: Option<Message>) -> Option<Box<ciqadamq_session_state::Message>> {
        let Message { from, publish, .. } = message?;
        let engine = self.sessions.engine_of(&View { client_id: (*from.client_id).into(), ..View::default() })?;
        // The message's expiry starts when its delay ends.
        let publish = publish.create_time(self.sessions.replica().log.now());
        self.publisher.prepare(&engine, Arc::new(Message::new(from, publish))).await
    }
}
