//! Samples the backend's queues. A scrape cannot compute their ages itself, because a message's publish time is only in
//! its stored content.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use ciqadamq_core::{WorkStatus, filter_matches};
use ciqadamq_session_state::{
    DiscardCause, Millis, ObjectLimit, Overflow, PayloadId, QueueHolder, ShareId, SharedQueue, State, Usage,
};
use parking_lot::Mutex;

use crate::admin::monitor::drain::{Drains, Pace};
use crate::admin::monitor::unacknowledged::{Held, Holdings};
use crate::admin::monitor::unserved::Outages;
use crate::base::env::Env;
use crate::base::limits::NEAR_LIMIT;
use crate::base::limits::holder::Holder;
use crate::base::limits::members::members_at_qos_0;
use crate::replica::Replica;
use crate::replica::content::Stored;

/// The most queues in a sample. This limits the number of metric series.
const QUEUES_MAX: usize = 500;
const SENDERS_MAX: usize = 100;
/// The most messages that one sample reads. The other queues keep their earlier dates until a later sample reads them.
const READS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct Backlogs {
    latest: Mutex<Arc<Sample>>,
    /// The lock is held across the reads, so that only one sample runs at a time.
    memory: tokio::sync::Mutex<Memory>,
}

/// What one sample leaves for the next.
#[derive(Default)]
struct Memory {
    dates: HashMap<ShareId, Date>,
    /// The store's oldest queued message, and when it was published.
    oldest: Option<(PayloadId, Millis)>,
    holdings: Holdings,
    outages: Outages,
    drains: Drains,
}

#[derive(Default)]
pub(crate) struct Sample {
    /// The queues that need attention come first, and then the longest.
    pub(crate) queues: Vec<QueueSample>,
    /// The number of the backend's queues, including those that are not listed.
    pub(crate) queue_count: usize,
    /// Some of the users who are near their quota.
    pub(crate) senders: Vec<SenderNearQuota>,
    pub(crate) object_limits: Vec<ObjectLimit>,
    /// Whether a full store drops messages to make room.
    pub(crate) drops_oldest: bool,
    /// The age of the oldest message in any queue, or 0.
    pub(crate) oldest_secs: u64,
    pub(crate) key_count: usize,
    /// See [`State::idempotency_key_secs`].
    pub(crate) key_secs: u32,
}

/// One of the backend's queues, or a group of ordinary logins that does such a queue's work. See [`SharedQueue`] for the fields.
pub(crate) struct QueueSample {
    pub(crate) holder: Holder,
    /// It includes the messages that the reader of an HTTP group holds.
    pub(crate) load: Usage,
    pub(crate) consumers: usize,
    pub(crate) is_backend: bool,
    /// The members of a declared group that have subscribed at QoS 0, including the offline ones.
    pub(crate) members_at_qos_0: usize,
    pub(crate) is_delaying: bool,
    pub(crate) needs_consumer: bool,
    /// Whether it is a closed group that has messages and no member.
    pub(crate) is_orphaned: bool,
    pub(crate) length_ratio: f64,
    pub(crate) unacknowledged: Held,
    /// See [`State::first_loss`].
    pub(crate) first_loss: Option<(Millis, DiscardCause)>,
    /// The age of the queue's first message, or 0 if the queue is empty.
    pub(crate) oldest_secs: u64,
    /// See [`Pace::drain_secs`].
    pub(crate) drain_secs: u64,
    /// See [`Outages`]. It is 0 for any other queue.
    pub(crate) outage_secs: u64,
    pub(crate) work: Option<WorkStatus>,
}

pub(crate) struct SenderNearQuota {
    pub(crate) userid: Box<str>,
    /// `None` if the quota is summed over all queues.
    pub(crate) queue: Option<Holder>,
    pub(crate) ratio: f64,
}

/// When a queue's first message was published.
#[derive(Clone, Copy)]
struct Date {
    /// `None` until a message was read.
    payload: Option<PayloadId>,
    published_at: Millis,
    read_at: Millis,
}

impl Backlogs {
    pub(crate) fn latest(&self) -> Arc<Sample> {
        self.latest.lock().clone()
    }

    pub(crate) async fn sample(&self, env: &Env, replica: &Replica) -> Arc<Sample> {
        let Memory { dates, oldest, holdings, outages, drains } = &mut *self.memory.lock().await;
        let now = replica.log.now();
        let (mut sample, firsts) = replica.read(|state| {
            let all: Vec<_> = state.backend_queues().chain(untrusted_readers(state, env.settings().inputs())).collect();
            let queue_count = all.len();
            let mut held = holdings.sample(state, &all, now);
            outages.sample(state, &all, now);
            let queues = select(state, all, &held);
            let paces = drains.sample(state, &queues, env.settings().old_backlog, now);
            let first_of =
                |queue: &SharedQueue<'_>| Some((queue.id, Stored::new(&replica.log, state.oldest_due(queue.id)?)));
            let firsts: Vec<_> = queues.iter().map(first_of).collect();
            let describe = |queue: &SharedQueue<'_>| {
                let held = held.remove(&queue.id).unwrap_or_default();
                let pace = paces.get(&queue.id).copied().unwrap_or_default();
                QueueSample::new(state, queue, held, pace, outages.secs_of(queue.id, now))
            };
            let queues = queues.iter().map(describe).collect();
            let object_limits = state.object_limits().into();
            let drops_oldest = state.settings().overflow == Overflow::DropOldest;
            let (key_count, key_secs) = (state.idempotency_key_count(), state.idempotency_key_secs(now));
            let senders = senders(state);
            (
                Sample {
                    queues,
                    queue_count,
                    senders,
                    object_limits,
                    drops_oldest,
                    oldest_secs: 0,
                    key_count,
                    key_secs,
                },
                firsts,
            )
        });
        *oldest = date_oldest(replica, *oldest).await;
        sample.oldest_secs = oldest.map_or(0, |(_, published_at)| secs_since(published_at, now));
        *dates = read_dates(firsts.iter().flatten(), dates, now).await;
        for (queue, first) in sample.queues.iter_mut().zip(&firsts) {
            let date = first.as_ref().and_then(|(id, _)| dates.get(id));
            queue.oldest_secs = date.map_or(0, |date| secs_since(date.published_at, now));
        }
        let sample = Arc::new(sample);
        *self.latest.lock() = sample.clone();
        sample
    }
}

impl QueueSample {
    fn new(state: &State, queue: &SharedQueue<'_>, mut held: Held, pace: Pace, outage_secs: u64) -> Self {
        let SharedQueue { id, holder, mut load, consumers, is_delaying, needs_consumer, length_ratio, .. } = *queue;
        if queue.work.is_some_and(|work| work.settings.fixed_window.is_some()) {
            // Most of a reader's messages only wait for their turn, so it hangs only while none leaves.
            load += held.load;
            held.oldest_secs = held.oldest_secs.min(pace.idle_secs);
        }
        let is_closed = queue.declaration.is_some_and(|declaration| declaration.is_closed);
        Self {
            holder: Holder::of(holder),
            load,
            consumers,
            is_backend: queue.is_backend,
            members_at_qos_0: count_members_at_qos_0(state, queue),
            is_delaying,
            needs_consumer,
            is_orphaned: is_closed && load.messages > 0 && state.consumers_of(id).next().is_none(),
            length_ratio,
            unacknowledged: held,
            first_loss: state.first_loss(id),
            oldest_secs: 0,
            drain_secs: pace.drain_secs,
            work: queue.work,
            outage_secs,
        }
    }
}

/// The groups of ordinary logins that read what all users send to the backend. The groups of one user's devices do not.
fn untrusted_readers<'a>(state: &'a State, input_filters: &[String]) -> Vec<SharedQueue<'a>> {
    // As a topic, the `+` of an input filter is matched only by a wildcard.
    let covers_input = |filter: &str| input_filters.iter().any(|input| filter_matches(filter, input));
    let readers = state.groups().filter(|group| covers_input(&group.key.filter));
    let readers = readers.filter_map(|group| state.shared_queue(state.share(group.key)?));
    readers.filter(|group| !group.is_backend).collect()
}

fn count_members_at_qos_0(state: &State, queue: &SharedQueue<'_>) -> usize {
    match queue.holder {
        QueueHolder::Group(key) if queue.declaration.is_some() => members_at_qos_0(state, key).len(),
        _ => 0,
    }
}

/// Returns the queues to sample, most urgent first.
fn select<'a>(state: &State, mut queues: Vec<SharedQueue<'a>>, held: &HashMap<ShareId, Held>) -> Vec<SharedQueue<'a>> {
    let rank = |queue: &SharedQueue<'_>| {
        let is_unserved = queue.load.messages > 0 && queue.consumers == 0 && queue.needs_consumer;
        let held = held.get(&queue.id);
        let is_urgent = is_unserved
            || queue.length_ratio >= NEAR_LIMIT
            || queue.work.is_some_and(|work| work.failing + work.parked > 0)
            || held.is_some_and(|held| held.oldest_secs > 0)
            || count_members_at_qos_0(state, queue) > 0;
        let messages = queue.load.messages + held.map_or(0, |held| held.load.messages);
        (Reverse(is_urgent), Reverse(messages), queue.id)
    };
    queues.sort_by_cached_key(rank);
    queues.truncate(QUEUES_MAX);
    queues
}

fn senders(state: &State) -> Vec<SenderNearQuota> {
    let near = state.senders_above(NEAR_LIMIT).take(SENDERS_MAX);
    near.map(|sender| SenderNearQuota {
        userid: sender.userid.into(),
        queue: sender.queue.and_then(|id| state.shared_queue(id)).map(|queue| Holder::of(queue.holder)),
        ratio: sender.ratio,
    })
    .collect()
}

fn secs_since(time: Millis, now: Millis) -> u64 {
    u64::try_from(now - time).unwrap_or(0) / 1000
}

/// Returns the store's oldest queued message with its date. It reads the message only if that is not the `known` one.
async fn date_oldest(replica: &Replica, known: Option<(PayloadId, Millis)>) -> Option<(PayloadId, Millis)> {
    let first = replica.read(|state| Some(Stored::new(&replica.log, state.oldest_queues(1).next()?.oldest.clone())))?;
    match known {
        Some((payload, _)) if payload == first.delivery.payload => known,
        _ => Some((first.delivery.payload, first.published_at().await?)),
    }
}

/// Returns the date of each queue's first message. It reads up to [`READS_MAX`] changed messages, starting with the
/// queues that were read longest ago.
async fn read_dates<'a>(
    firsts: impl Iterator<Item = &'a (ShareId, Stored)>,
    known: &HashMap<ShareId, Date>,
    now: Millis,
) -> HashMap<ShareId, Date> {
    let unread = Date { payload: None, published_at: now, read_at: Millis::MIN };
    let mut dates = HashMap::new();
    let mut outdated = Vec::new();
    for (id, first) in firsts {
        let date = known.get(id).copied().unwrap_or(unread);
        dates.insert(*id, date);
        if date.payload != Some(first.delivery.payload) {
            outdated.push((date.read_at, *id, first));
        }
    }
    outdated.sort_by_key(|(read_at, ..)| *read_at);
    for (_, id, first) in outdated.into_iter().take(READS_MAX) {
        // If the message cannot be read, its age is counted from now.
        let published_at = first.published_at().await.unwrap_or(now);
        dates.insert(id, Date { payload: Some(first.delivery.payload), published_at, read_at: now });
    }
    dates
}
