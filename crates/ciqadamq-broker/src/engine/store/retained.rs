//! rmqtt's interface to the Retained Messages in the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_codec::Encoder;
use ciqadamq_session_state::{Audience, Publication, Submitter};
use rmqtt::retain::RetainStorage;
use rmqtt::types::{Retain, TopicFilter, TopicName};
use rmqtt::utils::StatsMergeMode;

use crate::base::env::Env;
use crate::base::failure::Failure;
use crate::base::message::Message;
use crate::delivery::encode;
use crate::delivery::routing::Plan;
use crate::replica::Flush;
use crate::replica::content::Stored;
use crate::sessions::Sessions;
use crate::sessions::retention::Retention;

type Listed = (TopicName, Retain, Option<Duration>);

pub(super) struct RetainedMessages {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    retention: Arc<Retention>,
    max: AtomicIsize,
}

impl RetainedMessages {
    pub(super) fn new(env: Arc<Env>, sessions: Arc<Sessions>, retention: Arc<Retention>) -> Self {
        Self { env, sessions, retention, max: AtomicIsize::new(0) }
    }

    /// The matching messages, each with the time that it has left.
    async fn page(&self, filter: &str, offset: usize, limit: usize) -> Result<Vec<Listed>, Failure> {
        let replica = self.sessions.replica();
        let now = replica.log.now();
        let found: Vec<Stored> = replica.read(|state| {
            let page = state.retained(filter, now).skip(offset).take(limit);
            page.map(|(_, retained)| Stored::new(&replica.log, retained.delivery.clone())).collect()
        });
        let all = self.sessions.contents().load(&found).await?.into_iter().map(|delivery| {
            let (from, publish, left) = delivery.to_retained(now);
            (publish.topic.clone(), Retain { msg_id: None, from, publish }, left)
        });
        Ok(all.collect())
    }
}

#[async_trait]
impl RetainStorage for RetainedMessages {
    fn enable(&self) -> bool {
        true
    }

    /// Only plugins call this. A client's Retained Message is stored by the command that publishes it.
    async fn set(&self, topic: &TopicName, mut retained: Retain, expiry: Option<Duration>) -> rmqtt::Result<()> {
        retained.publish.topic = topic.clone();
        let replica = self.sessions.replica();
        // A plugin's message would make the broker non-empty. `$SYS` does not count for that.
        if self.sessions.login_pause().is_in_force(replica) && !topic.starts_with("$SYS/") {
            anyhow::bail!("the broker awaits a restore");
        }
        let message = Message::new(retained.from, replica.in_log_time(retained.publish));
        if !message.publish.payload.is_empty() {
            replica.check_disk()?;
        }
        let nobody = Plan::to(Audience::Only(Default::default(), Vec::new()));
        let publication = Publication::new(encode(
            &self.env,
            &Encoder::default(),
            &message,
            &[],
            self.retention.retention(&message, expiry),
            nobody,
        )?);
        let commit = replica.publish(Submitter::Operator, Box::new(publication), None, Flush::Now).await?;
        let committed = commit.done().await?.durable()?;
        Ok(replica.reach_everywhere(committed.index).await?)
    }

    async fn get(&self, filter: &TopicFilter) -> rmqtt::Result<Vec<(TopicName, Retain)>> {
        Ok(self.page(filter, 0, usize::MAX).await?.into_iter().map(|(topic, retained, _)| (topic, retained)).collect())
    }

    async fn get_all_paginated(&self, offset: usize, limit: usize) -> rmqtt::Result<(Vec<Listed>, bool)> {
        let mut page = self.page("#", offset, limit.saturating_add(1)).await?;
        let has_more = page.len() > limit;
        page.truncate(limit);
        Ok((page, has_more))
    }

    async fn count(&self) -> isize {
        self.sessions.replica().read(|state| state.all_retained().len() as isize)
    }

    async fn max(&self) -> isize {
        let count = self.count().await;
        self.max.fetch_max(count, Ordering::Relaxed).max(count)
    }

    fn need_sync(&self) -> bool {
        false
    }

    fn stats_merge_mode(&self) -> StatsMergeMode {
        StatsMergeMode::Max
    }
}
