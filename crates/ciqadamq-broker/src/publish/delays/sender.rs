//! rmqtt's sender of delayed messages as plugins see it: rmqtt-delayed's own, together with the messages in the log.

use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::filter_matches;
use ciqadamq_session_state::Delayed;
use rmqtt::Result;
use rmqtt::delayed::{DefaultDelayedSender, DelayedSender};
use rmqtt::types::{DelayedPublishDetail, DelayedPublishInfo, From, Publish, Reason, TimestampMillis};

use super::{DelayVerdict, Delays};
use crate::base::message::Message;
use crate::replica::content;

/// Delayed messages that a listing visits under one lock.
const PAGE: usize = 1000;

pub(super) struct LogSender {
    delays: Arc<Delays>,
    plugin: Box<dyn DelayedSender>,
    /// Tells [`Delays`] that this sender is still installed.
    _installed: Arc<()>,
}

impl LogSender {
    pub(super) async fn install(delays: &Arc<Delays>) -> Weak<()> {
        let installed = Arc::new(());
        let watch = Arc::downgrade(&installed);
        let mut current = delays.env.scx().extends.delayed_sender_mut().await;
        let plugin = std::mem::replace(&mut *current, Box::new(DefaultDelayedSender::new()));
        *current = Box::new(Self { delays: delays.clone(), plugin, _installed: installed });
        watch
    }

    /// The first messages in the log that meet a condition. Only one node lists them, because callers add up the lists
    /// of all nodes.
    async fn logged(&self, limit: usize, is_wanted: impl Fn(Delayed, &str) -> bool) -> Vec<DelayedPublishDetail> {
        let sessions = &self.delays.sessions;
        let mut found = Vec::new();
        let mut after = None;
        while found.len() < limit {
            let (last, wanted) = sessions.replica().read(|state| {
                let page: Vec<_> =
                    state.delayed_after(after).take(if sessions.is_first(state) { PAGE } else { 0 }).collect();
                let wanted =
                    page.iter().filter(|(delayed, topic)| is_wanted(*delayed, topic)).take(limit - found.len());
                let wanted: Vec<_> =
                    wanted.map(|(delayed, _)| (*delayed, sessions.replica().log.payload(delayed.payload))).collect();
                (page.last().map(|(delayed, _)| *delayed), wanted)
            });
            for (delayed, payload) in wanted {
                let content = content::read(vec![payload]).await.ok().and_then(|mut all| all.pop());
                found.extend(
                    content.and_then(|content| content::decode(&content.0)).map(|message| describe(delayed, &message)),
                );
            }
            after = last;
            if after.is_none() {
                break;
            }
        }
        found
    }
}

#[async_trait]
impl DelayedSender for LogSender {
    fn enable(&self) -> bool {
        self.plugin.enable()
    }

    fn parse(&self, publish: Publish) -> Result<Publish> {
        self.plugin.parse(publish)
    }

    async fn delay_publish(
        &self,
        from: From,
        publish: Publish,
        has_archive: bool,
        expiry: Option<Duration>,
    ) -> Result<Option<(From, Publish)>> {
        if !self.delays.logs(&publish) {
            return self.plugin.delay_publish(from, publish, has_archive, expiry).await;
        }
        match self.delays.verdict(0).await {
            DelayVerdict::PublishNow => return Ok(Some((from, publish))),
            DelayVerdict::Refuse => {
                self.delays.refuse_overflow(from.username_ref());
                let hooks = self.delays.env.scx().extends.hook_mgr();
                hooks.message_dropped(None, from, publish, Reason::DelayedPublishRefused).await;
                anyhow::bail!("too many delayed messages");
            }
            DelayVerdict::Delay => {
                let message = Message::new(from, self.delays.sessions.replica().in_log_time(publish));
                self.delays.propose(&message, None).await?.done().await?.durable()?;
            }
        }
        Ok(None)
    }

    async fn len(&self) -> usize {
        let sessions = &self.delays.sessions;
        let logged = sessions.replica().read(|state| if sessions.is_first(state) { state.delayed_count() } else { 0 });
        logged + self.plugin.len().await
    }

    async fn list(&self, topic_filter: Option<&str>, max: usize) -> Vec<DelayedPublishInfo> {
        let is_wanted =
            |_, topic: &str| topic_filter.is_none_or(|filter| filter == "#" || filter_matches(filter, topic));
        let mut all = self.plugin.list(topic_filter, max).await;
        all.extend(self.logged(max, is_wanted).await.into_iter().map(|detail| detail.info));
        all.sort_by_key(|info| info.expired_time);
        all.truncate(max);
        all
    }

    async fn find(
        &self,
        topic: &str,
        due_at: TimestampMillis,
        client_id: Option<&str>,
    ) -> Option<DelayedPublishDetail> {
        let logged = self.logged(PAGE, |delayed, candidate| delayed.due_at == due_at && candidate == topic).await;
        let is_wanted =
            |detail: &DelayedPublishDetail| client_id.is_none() || detail.info.client_id.as_deref() == client_id;
        match logged.into_iter().find(is_wanted) {
            None => self.plugin.find(topic, due_at, client_id).await,
            found => found,
        }
    }
}

fn describe(delayed: Delayed, Message { from, publish, .. }: &Message) -> DelayedPublishDetail {
    let delay_millis = delayed.due_at.saturating_sub(publish.create_time.unwrap_or(delayed.due_at));
    let info = DelayedPublishInfo {
        topic: publish.topic.clone(),
        delay_interval: (delay_millis.saturating_add(500) / 1000).try_into().unwrap_or(u32::MAX),
        expired_time: delayed.due_at,
        client_id: Some(from.client_id.clone()),
        username: from.username.clone(),
        qos: publish.qos.value(),
        retain: publish.retain,
        payload_len: publish.payload.len(),
    };
    DelayedPublishDetail { info, payload: publish.payload.clone() }
}
