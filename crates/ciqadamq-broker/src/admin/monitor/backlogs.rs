//! Samples the backend's queues. A scrape cannot compute their ages itself, because a message's publish time is only in
//! its stored content.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

use ciqadamq_session_state::{Millis, ObjectLimit, PayloadId, ShareId, SharedQueue, State, Usage};
use parking_lot::Mutex;

use crate::base::limits::NEAR_LIMIT;
use crate::base::limits::holder::Holder;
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
    dates: tokio::sync::Mutex<HashMap<ShareId, Date>>,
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
}

/// One of the backend's queues. See [`SharedQueue`] for the fields.
pub(crate) struct QueueSample {
    pub(crate) holder: Holder,
    pub(crate) load: Usage,
    pub(crate) consumers: usize,
    pub(crate) is_delaying: bool,
    pub(crate) length_ratio: f64,
    /// The age of the queue's first message, or 0 if the queue is empty.
    pub(crate) oldest_secs: u64,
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

    pub(crate) async fn sample(&self, replica: &Replica) -> Arc<Sample> {
        let mut dates = self.dates.lock().await;
        let (mut sample, firsts) = replica.read(|state| {
            let (queues, queue_count) = select(state);
            let first_of = |queue: &SharedQueue<'_>| Some((queue.id, Stored::new(&replica.log, queue.first?.clone())));
            let firsts: Vec<_> = queues.iter().map(first_of).collect();
            let queues = queues.iter().map(QueueSample::new).collect();
            let object_limits = state.object_limits().into();
            (Sample { queues, queue_count, senders: senders(state), object_limits }, firsts)
        });
        let now = replica.log.now();
        *dates = read_dates(firsts.iter().flatten(), &dates, now).await;
        for (queue, first) in sample.queues.iter_mut().zip(&firsts) {
            let date = first.as_ref().and_then(|(id, _)| dates.get(id));
            queue.oldest_secs = date.map_or(0, |date| u64::try_from(now - date.published_at).unwrap_or(0) / 1000);
        }
        let sample = Arc::new(sample);
        *self.latest.lock() = sample.clone();
        sample
    }
}

impl QueueSample {
    fn new(queue: &SharedQueue<'_>) -> Self {
        let SharedQueue { holder, load, consumers, is_delaying, length_ratio, .. } = *queue;
        Self { holder: Holder::of(holder), load, consumers, is_delaying, length_ratio, oldest_secs: 0 }
    }
}

/// Returns the queues to sample, most urgent first, and the number of all the backend's queues.
fn select(state: &State) -> (Vec<SharedQueue<'_>>, usize) {
    let mut queues: Vec<_> = state.backend_queues().collect();
    let count = queues.len();
    let rank = |queue: &SharedQueue<'_>| {
        let is_unserved = queue.load.messages > 0 && queue.consumers == 0 && !queue.is_delaying;
        (Reverse(is_unserved || queue.length_ratio >= NEAR_LIMIT), Reverse(queue.load.messages), queue.id)
    };
    if count > QUEUES_MAX {
        queues.select_nth_unstable_by_key(QUEUES_MAX, rank);
        queues.truncate(QUEUES_MAX);
    }
    queues.sort_unstable_by_key(rank);
    (queues, count)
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
