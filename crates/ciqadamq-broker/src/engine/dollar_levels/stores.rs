//! The stores of rmqtt-retainer and rmqtt-message-storage, with `$` in any level.

use std::time::Duration;

use async_trait::async_trait;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::message::{DefaultMessageManager, MessageManager};
use rmqtt::retain::{DefaultRetainStorage, RetainStorage, RetainSyncMode};
use rmqtt::types::{ForwardedRecipients, From, MsgID, Publish, Retain, SharedGroup, TopicFilter, TopicName};
use rmqtt::utils::StatsMergeMode;

use crate::base::dollar_levels::{escape, escape_name, unescape};

/// Wraps the stores that are in use now.
pub(crate) async fn wrap_stores(scx: &ServerContext) {
    let mut retained = scx.extends.retain_mut().await;
    if retained.enable() {
        let store = std::mem::replace(&mut *retained, Box::new(DefaultRetainStorage::new()));
        *retained = Box::new(Retainer(store));
    }
    drop(retained);
    let mut messages = scx.extends.message_mgr_mut().await;
    if messages.enable() {
        let store = std::mem::replace(&mut *messages, Box::new(DefaultMessageManager::default()));
        *messages = Box::new(Archive(store));
    }
}

/// Wraps the store of Retained Messages. Only the keys are escaped, and each message keeps its real topic.
struct Retainer(Box<dyn RetainStorage>);

#[async_trait]
impl RetainStorage for Retainer {
    fn enable(&self) -> bool {
        self.0.enable()
    }

    fn merge_on_read(&self) -> bool {
        self.0.merge_on_read()
    }

    fn need_sync(&self) -> bool {
        self.0.need_sync()
    }

    async fn set(&self, topic: &TopicName, retained: Retain, expiry: Option<Duration>) -> Result<()> {
        self.0.set(&escape_name(topic), retained, expiry).await
    }

    async fn get(&self, filter: &TopicFilter) -> Result<Vec<(TopicName, Retain)>> {
        let mut found = self.0.get(&escape_name(filter)).await?;
        found.iter_mut().for_each(|(topic, _)| unescape(topic));
        Ok(found)
    }

    async fn get_all_paginated(
        &self,
        offset: usize,
        limit: usize,
    ) -> Result<(Vec<(TopicName, Retain, Option<Duration>)>, bool)> {
        let (mut page, has_more) = self.0.get_all_paginated(offset, limit).await?;
        page.iter_mut().for_each(|(topic, ..)| unescape(topic));
        Ok((page, has_more))
    }

    async fn count(&self) -> isize {
        self.0.count().await
    }

    async fn max(&self) -> isize {
        self.0.max().await
    }

    fn stats_merge_mode(&self) -> StatsMergeMode {
        self.0.stats_merge_mode()
    }

    fn retain_sync_mode(&self) -> RetainSyncMode {
        self.0.retain_sync_mode()
    }

    async fn sync_retain_topic(&self, topic: &TopicName, expiry: Option<Duration>, is_set: bool) -> Result<()> {
        self.0.sync_retain_topic(&escape_name(topic), expiry, is_set).await
    }
}

struct Archive(Box<dyn MessageManager>);

#[async_trait]
impl MessageManager for Archive {
    fn next_msg_id(&self) -> MsgID {
        self.0.next_msg_id()
    }

    async fn store(
        &self,
        msg_id: MsgID,
        from: From,
        mut publish: Publish,
        expiry: Duration,
        recipients: Option<ForwardedRecipients>,
    ) -> Result<()> {
        publish.topic = escape_name(&publish.topic).into_owned();
        self.0.store(msg_id, from, publish, expiry, recipients.map(escaped)).await
    }

    async fn get(
        &self,
        client_id: &str,
        filter: &str,
        group: Option<&SharedGroup>,
    ) -> Result<Vec<(MsgID, From, Publish)>> {
        let mut found = self.0.get(client_id, &escape(filter), group).await?;
        found.iter_mut().for_each(|(_, _, publish)| unescape(&mut publish.topic));
        Ok(found)
    }

    async fn mark_forwarded(&self, msg_id: MsgID, recipients: ForwardedRecipients) -> Result<()> {
        self.0.mark_forwarded(msg_id, escaped(recipients)).await
    }

    fn merge_on_read(&self) -> bool {
        self.0.merge_on_read()
    }

    async fn count(&self) -> isize {
        self.0.count().await
    }

    async fn max(&self) -> isize {
        self.0.max().await
    }

    fn enable(&self) -> bool {
        self.0.enable()
    }
}

/// Escapes the filters of groups, because the store compares them with the escaped filter that `get` passes.
fn escaped(mut recipients: ForwardedRecipients) -> ForwardedRecipients {
    for (filter, _) in recipients.iter_mut().filter_map(|(_, group)| group.as_mut()) {
        *filter = escape_name(filter).into_owned();
    }
    recipients
}
