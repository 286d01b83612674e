//! Retained Messages: committed to the store, and served from memory.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_codec::{Decoder, encode_message};
use ciqadamq_core::filter_matches;
use parking_lot::RwLock;
use rmqtt::Result;
use rmqtt::retain::RetainStorage;
use rmqtt::types::{Retain, TopicFilter, TopicName};
use tracing::warn;

use crate::clock::now;
use crate::{Millis, Store};

#[derive(Clone)]
pub(super) struct Retained {
    /// Locked during a commit, so that memory and disk change in the same order.
    store: Arc<tokio::sync::Mutex<Arc<Store>>>,
    messages: Arc<RwLock<BTreeMap<String, (Retain, Millis)>>>,
    max: Arc<AtomicIsize>,
}

impl Retained {
    pub(super) fn load(store: Arc<Store>) -> Self {
        let (mut messages, mut decoder) = (BTreeMap::new(), Decoder::default());
        for (topic, expires_at) in store.retained() {
            match store.retained_message(&topic).and_then(|bytes| decoder.message(&bytes)) {
                Some((_, publish)) if publish.payload.is_empty() => {}
                Some((from, publish)) => {
                    messages.extend([(topic, (Retain { msg_id: None, from, publish }, expires_at))])
                }
                None => warn!(topic, "retained message cannot be read; it stays on the disk"),
            }
        }
        let max = Arc::new(AtomicIsize::new(messages.len() as isize));
        Self { store: Arc::new(store.into()), messages: Arc::new(messages.into()), max }
    }

    pub(super) fn expire(&self, topics: &[String]) {
        if !topics.is_empty() {
            let now = now();
            self.messages.write().retain(|_, (_, expires_at)| *expires_at > now);
        }
    }

    /// The matching messages, each with its remaining time.
    fn matching(&self, filter: &str, offset: usize, limit: usize) -> Vec<(TopicName, Retain, Option<Duration>)> {
        let prefix = filter.split(['+', '#']).next().unwrap_or_default().trim_end_matches('/');
        let (messages, now) = (self.messages.read(), now());
        let near = messages.range::<str, _>((Included(prefix), Unbounded)).take_while(|it| it.0.starts_with(prefix));
        let found = near.filter(|(topic, (_, expires_at))| *expires_at > now && filter_matches(filter, topic));
        let left = |at: Millis| (at < Millis::MAX).then(|| Duration::from_millis(at.abs_diff(now)));
        found.skip(offset).take(limit).map(|(topic, (it, at))| (topic.as_str().into(), it.clone(), left(*at))).collect()
    }
}

#[async_trait]
impl RetainStorage for Retained {
    fn enable(&self) -> bool {
        true
    }

    async fn set(&self, topic: &TopicName, mut retain: Retain, expiry: Option<Duration>) -> Result<()> {
        let store = self.store.lock().await;
        if retain.publish.payload.is_empty() {
            self.messages.write().remove(&**topic);
            return Ok(store.clear(topic).done().await?);
        }
        let millis = expiry.filter(|expiry| !expiry.is_zero()).and_then(|expiry| expiry.as_millis().try_into().ok());
        let expires_at = now().saturating_add(millis.unwrap_or(Millis::MAX));
        store.retain(topic, expires_at, &encode_message(&retain.from, &retain.publish)?)?.done().await?;
        retain.publish.delay_interval = None;
        self.messages.write().insert(topic.to_string(), (retain, expires_at));
        self.max.fetch_max(self.count().await, Ordering::Relaxed);
        Ok(())
    }

    async fn get(&self, filter: &TopicFilter) -> Result<Vec<(TopicName, Retain)>> {
        let found = self.matching(filter, 0, usize::MAX).into_iter().map(|(topic, mut retain, left)| {
            // rmqtt counts the interval from the delivery.
            let interval = retain.publish.properties.as_mut().and_then(|all| all.message_expiry_interval.as_mut());
            if let Some((interval, left)) = interval.zip(left) {
                *interval = NonZeroU32::new(super::keeper::secs(left)).unwrap_or(NonZeroU32::MIN);
            }
            (topic, retain)
        });
        Ok(found.collect())
    }

    async fn get_all_paginated(
        &self,
        offset: usize,
        limit: usize,
    ) -> Result<(Vec<(TopicName, Retain, Option<Duration>)>, bool)> {
        Ok((self.matching("#", offset, limit), !self.matching("#", offset.saturating_add(limit), 1).is_empty()))
    }

    async fn count(&self) -> isize {
        self.messages.read().len() as isize
    }

    async fn max(&self) -> isize {
        self.max.load(Ordering::Relaxed)
    }
}
