//! Wraps rmqtt's store of Retained Messages, to track their owners and clear those of deleted users.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use async_trait::async_trait;
use ciqadamq_core::{AUDIT, Principal, Principals, RetainedQuota, UserChange, UserDirectory, UserObserver};
use ciqadamq_metric_table as table;
use parking_lot::Mutex;
use prometheus::{IntCounter, IntGauge, Registry};
use rmqtt::Result;
use rmqtt::retain::{RetainStorage, RetainSyncMode};
use rmqtt::types::{Id, Retain, TopicFilter, TopicName};
use rmqtt::utils::StatsMergeMode;
use tokio::sync::{Notify, RwLock};
use tracing::{info, warn};

use crate::ledger::Ledger;

/// rmqtt walks topics recursively, so too many levels would overflow the stack.
const LEVELS_MAX: usize = 1000;
/// The number of messages per page when the store is read at start-up.
///
/// Pages are large because rmqtt's stores scan all keys for each one.
const PAGE: usize = 10_000;

/// A store may not return a message right after it was written. A missing message counts as expired only after this
/// time.
const SETTLED: Duration = Duration::from_secs(30);

/// The pause after a failure, and between recounts. A user at the limit requests a recount with every message.
const PAUSE: Duration = Duration::from_secs(1);

/// Tracks which user owns each Retained Message.
pub struct Keeper {
    max_per_user: usize,
    directory: Arc<dyn UserDirectory>,
    principals: Arc<Principals>,
    ledger: Mutex<Ledger>,
    work: Mutex<Work>,
    /// These two wake the loops that handle `Work::clear` and `Work::recount`.
    to_clear: Notify,
    to_recount: Notify,
    /// Locked for reading to retain a message. Locked for writing to clear or recount one, so that it cannot be
    /// replaced meanwhile.
    order: RwLock<()>,
    owned: IntGauge,
    cleared: IntCounter,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Owns {
    Yes,
    No,
    /// The user does not exist.
    Unknown,
    /// The directory is unavailable.
    Perhaps,
}

/// Pending background work. The numbers of messages and users limit its size.
#[derive(Default)]
struct Work {
    /// The topics to clear, each with its deleted owner.
    clear: Vec<(String, String)>,
    /// Users at the limit, some of whose messages may have expired.
    recount: HashSet<String>,
    /// Topics, each with its owner, whose owner was not in the directory when the store was read.
    unknown: Vec<(String, String)>,
}

impl Keeper {
    /// `max_per_user` is `limits.retained_per_user`; 0 means no limit.
    pub fn new(
        max_per_user: usize,
        directory: Arc<dyn UserDirectory>,
        principals: Arc<Principals>,
        registry: &Registry,
    ) -> prometheus::Result<Arc<Self>> {
        let owned = table::RETAIN_OWNED.register(registry)?;
        let cleared = table::RETAIN_CLEARED_TOTAL.register(registry)?;
        Ok(Arc::new(Self {
            max_per_user,
            directory,
            principals,
            ledger: Mutex::default(),
            work: Mutex::default(),
            to_clear: Notify::new(),
            to_recount: Notify::new(),
            order: RwLock::new(()),
            owned,
            cleared,
        }))
    }

    fn note(&self, topic: &str, owner: Option<&str>) {
        let mut ledger = self.ledger.lock();
        ledger.note(topic, owner);
        self.owned.set(ledger.len() as i64);
    }

    /// Whether a message that `name` retains now is cleared when that user is deleted. The messages of superusers and
    /// of users outside the directory stay.
    fn owns(&self, name: &str) -> Owns {
        match self.directory.get(name) {
            Ok(Some(user)) if user.superuser => Owns::No,
            Ok(Some(_)) => Owns::Yes,
            Ok(None) => Owns::Unknown,
            Err(_) => Owns::Perhaps,
        }
    }

    /// Fills the ledger from the messages that are already stored.
    pub(crate) async fn read(&self, store: &Inner) -> Result<()> {
        for offset in (0..).step_by(PAGE) {
            let (messages, has_more) = store.get_all_paginated(offset, PAGE).await?;
            for (topic, retain, _) in messages {
                let Some(name) = retain.from.id.username.as_deref() else { continue };
                // A message that was stored with a username belongs to that user, even if it has since become a
                // superuser.
                match self.owns(name) {
                    Owns::Yes | Owns::No => self.note(&topic, Some(name)),
                    Owns::Unknown | Owns::Perhaps => self.work.lock().unknown.push((topic.to_string(), name.into())),
                }
            }
            if !has_more {
                break;
            }
        }
        Ok(())
    }

    /// Clears the messages of users that were deleted just before this node stopped. Call it once the directory has
    /// caught up.
    pub fn settle(&self) {
        let unknown = std::mem::take(&mut self.work.lock().unknown);
        for (topic, name) in unknown {
            match self.owns(&name) {
                Owns::Unknown => self.work.lock().clear.push((topic, name)),
                Owns::Yes | Owns::No => self.note(&topic, Some(&name)),
                // The next start checks this topic again.
                Owns::Perhaps => {}
            }
        }
        self.to_clear.notify_one();
    }

    /// Runs the background work and never returns. The loops are separate, so that recounts cannot delay clearing.
    pub(crate) async fn run(self: Arc<Self>, store: Inner) {
        tokio::join!(self.clear_all(&store), self.recount_all(&store));
    }

    async fn clear_all(&self, store: &Inner) {
        loop {
            self.to_clear.notified().await;
            let clear = std::mem::take(&mut self.work.lock().clear);
            let mut failed = Vec::new();
            for (topic, user) in clear {
                if let Err(error) = self.clear(store, &topic, &user).await {
                    warn!(topic, %error, "a deleted user's retained message could not be cleared yet");
                    failed.push((topic, user));
                }
            }
            if !failed.is_empty() {
                // Retry these after the topics that were queued meanwhile.
                self.work.lock().clear.extend(failed);
                self.to_clear.notify_one();
                tokio::time::sleep(PAUSE).await;
            }
        }
    }

    async fn recount_all(&self, store: &Inner) {
        loop {
            self.to_recount.notified().await;
            let recount = std::mem::take(&mut self.work.lock().recount);
            for user in recount {
                self.recount(store, &user).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Queues a newly retained message for clearing if its user is gone. A concurrent deletion may have missed the
    /// message.
    fn look_after(&self, topic: &str, by: &Principal) {
        // A superuser's messages stay.
        if !by.subject().superuser && self.directory.get(&by.username).is_ok_and(|user| user.is_none()) {
            self.work.lock().clear.push((topic.into(), by.username.clone()));
            self.to_clear.notify_one();
        }
    }

    async fn clear(&self, store: &Inner, topic: &str, user: &str) -> Result<()> {
        let _alone = self.order.write().await;
        let name = TopicName::from(topic);
        for (_, mut retain) in store.get(&name).await? {
            if retain.from.id.username.as_deref() == Some(user) {
                retain.publish.payload = Default::default();
                // Date the removal 1 ms after the message. It then also removes the message on nodes that are down, but
                // no newer message that was retained there.
                retain.publish.create_time = retain.publish.create_time.map(|published| published + 1);
                store.set(&name, retain, None).await?;
                self.cleared.inc();
                let event = "retained_cleared";
                info!(target: AUDIT, event, username = user, topic, "retained message of a deleted user cleared");
            }
        }
        Ok(())
    }

    async fn recount(&self, store: &Inner, user: &str) {
        let topics = self.ledger.lock().topics_of(user, SETTLED);
        for topic in topics {
            let _alone = self.order.write().await;
            if store.get(&TopicName::from(topic.as_str())).await.is_ok_and(|found| found.is_empty()) {
                self.ledger.lock().note(&topic, None);
            }
        }
    }
}

impl RetainedQuota for Keeper {
    fn has_place(&self, username: &str, topic: &str) -> bool {
        let has_place = self.ledger.lock().has_place(username, topic, self.max_per_user);
        if !has_place && self.work.lock().recount.insert(username.into()) {
            self.to_recount.notify_one();
        }
        has_place
    }
}

impl UserObserver for Keeper {
    fn user_changed(&self, change: &UserChange) {
        if change.after.is_some() {
            return;
        }
        let username = change.username.as_str();
        let topics = {
            let mut ledger = self.ledger.lock();
            let topics = ledger.take(username);
            self.owned.set(ledger.len() as i64);
            topics
        };
        if !topics.is_empty() {
            self.work.lock().clear.extend(topics.into_iter().map(|topic| (topic, username.into())));
            self.to_clear.notify_one();
        }
    }
}

/// The wrapped store, which holds the messages.
pub(crate) type Inner = Arc<Box<dyn RetainStorage>>;

/// The wrapper that rmqtt uses as its store.
pub(crate) struct Kept {
    pub(crate) inner: Inner,
    pub(crate) keeper: Arc<Keeper>,
}

#[async_trait]
impl RetainStorage for Kept {
    async fn set(&self, topic: &TopicName, mut retain: Retain, expiry_interval: Option<Duration>) -> Result<()> {
        if topic.bytes().filter(|b| *b == b'/').count() >= LEVELS_MAX {
            return Err(anyhow!("a retained message has more than {LEVELS_MAX} levels in its topic"));
        }
        // A publisher without a principal is not one of our users, and so cannot be deleted.
        let from = &retain.from.id;
        let by = self.keeper.principals.get(&from.client_id);
        let by = by.filter(|principal| Some(principal.username.as_str()) == from.username.as_deref());
        // Drop a message that was in transit when its user was revoked.
        if by.as_ref().is_some_and(|principal| principal.is_withdrawn()) {
            return Ok(());
        }
        let _in_order = self.keeper.order.read().await;
        let name = from.username.clone().filter(|_| !retain.publish.payload.is_empty());
        let owns = name.as_deref().map_or(Owns::No, |name| self.keeper.owns(name));
        // An external user cannot be deleted, so its messages stay. They count towards its limit until a restart.
        let is_external = by.as_ref().is_some_and(|by| by.login.is_external() && !by.subject().superuser);
        let by = by.filter(|_| !is_external);
        self.keeper.note(topic, name.as_deref().filter(|_| owns == Owns::Yes || is_external));
        // Store the username only if the message is to be cleared with its user. After a restart, nothing else
        // distinguishes it from a message that stays.
        let is_by_superuser = by.as_ref().map(|principal| principal.subject().superuser);
        let stays = match owns {
            Owns::Yes => false,
            Owns::No => true,
            Owns::Unknown => is_by_superuser.unwrap_or(true),
            Owns::Perhaps => is_by_superuser.unwrap_or(false),
        };
        if name.is_some() && stays {
            retain.from.id = nameless(&retain.from.id);
        }
        let outcome = self.inner.set(topic, retain, expiry_interval).await;
        if let Some(by) = by {
            self.keeper.look_after(topic, &by);
        }
        outcome
    }

    fn enable(&self) -> bool {
        self.inner.enable()
    }
    fn merge_on_read(&self) -> bool {
        self.inner.merge_on_read()
    }
    fn need_sync(&self) -> bool {
        self.inner.need_sync()
    }
    async fn get(&self, topic_filter: &TopicFilter) -> Result<Vec<(TopicName, Retain)>> {
        self.inner.get(topic_filter).await
    }
    async fn get_all_paginated(
        &self,
        offset: usize,
        limit: usize,
    ) -> Result<(Vec<(TopicName, Retain, Option<Duration>)>, bool)> {
        self.inner.get_all_paginated(offset, limit).await
    }
    async fn count(&self) -> isize {
        self.inner.count().await
    }
    async fn max(&self) -> isize {
        self.inner.max().await
    }
    fn stats_merge_mode(&self) -> StatsMergeMode {
        self.inner.stats_merge_mode()
    }
    fn retain_sync_mode(&self) -> RetainSyncMode {
        self.inner.retain_sync_mode()
    }
    async fn sync_retain_topic(
        &self,
        topic: &TopicName,
        expiry_interval: Option<Duration>,
        is_set: bool,
    ) -> Result<()> {
        self.inner.sync_retain_topic(topic, expiry_interval, is_set).await
    }
}

/// Returns `id` without its username.
fn nameless(id: &Id) -> Id {
    Id::new(id.node_id, id.lid, id.local_addr, id.remote_addr, id.client_id.clone(), None)
}

#[cfg(test)]
#[path = "keeper_tests.rs"]
mod tests;
