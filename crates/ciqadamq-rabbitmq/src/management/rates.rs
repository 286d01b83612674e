//! The counts of each queue and their rates, which this node measures on its replica.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::QueueStatus;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use crate::plugin::App;

/// RabbitMQ's default `collect_statistics_interval`.
const SAMPLE_PERIOD: Duration = Duration::from_secs(5);
/// The names of the counts. The first [`LENGTHS`] are fields of the queue's row, and the others are fields of its
/// `message_stats`.
const FIELDS: [&str; 8] =
    ["messages", "messages_ready", "messages_unacknowledged", "publish", "deliver_get", "deliver", "redeliver", "ack"];
const LENGTHS: usize = 3;

type Counts = [u64; FIELDS.len()];

/// The last sample of each queue, by its id.
#[derive(Default)]
pub(crate) struct Rates(watch::Sender<HashMap<u64, Sample>>);

#[derive(Clone, Copy, Default)]
struct Sample {
    counts: Counts,
    per_sec: [f64; FIELDS.len()],
}

impl Rates {
    /// Adds a queue's present counts and its last rates to its row.
    pub(super) fn describe(&self, queue: &QueueStatus, row: &mut Value) {
        let sample = self.0.borrow().get(&queue.id).copied().unwrap_or_default();
        for (at, count) in counts(queue).into_iter().enumerate() {
            let parent: &mut Value = if at < LENGTHS { &mut *row } else { &mut row["message_stats"] };
            parent[FIELDS[at]] = count.into();
            parent[format!("{}_details", FIELDS[at])] = json!({"rate": sample.per_sec[at]});
        }
    }

    /// A queue's first sample has no rates, because its counts may be older than this process.
    fn record(&self, queues: Vec<(u64, Counts)>, elapsed: Duration) {
        let sample = |(id, counts): (u64, Counts)| {
            let before = self.0.borrow().get(&id).map_or(counts, |sample| sample.counts);
            let rate = |at: usize| (counts[at] as f64 - before[at] as f64) / elapsed.as_secs_f64();
            (id, Sample { counts, per_sec: std::array::from_fn(|at| (rate(at) * 10.0).round() / 10.0) })
        };
        self.0.send_replace(queues.into_iter().map(sample).collect());
    }
}

/// Runs until it is cancelled.
pub(crate) async fn measure_rates(app: Arc<App>) {
    let mut last = Instant::now();
    loop {
        sleep(SAMPLE_PERIOD).await;
        let elapsed = last.elapsed();
        last += elapsed;
        app.rates.record(app.select_queues(|queue| Some((queue.id, counts(&queue)))).await, elapsed);
    }
}

/// In the order of [`FIELDS`].
fn counts(queue: &QueueStatus) -> Counts {
    let QueueStatus { ready, unacknowledged, held, traffic, .. } = *queue;
    [
        ready + unacknowledged + held,
        ready,
        unacknowledged,
        traffic.published,
        traffic.delivered,
        traffic.delivered,
        traffic.redelivered,
        traffic.acknowledged,
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_the_change_between_the_last_two_samples() {
        let rates = Rates::default();
        let mut queue = QueueStatus::default();
        for (published, ready, expected) in [(900, 10, [0.0, 0.0]), (951, 0, [10.2, -2.0]), (951, 0, [0.0, 0.0])] {
            queue.traffic.published = published;
            queue.ready = ready;
            rates.record(vec![(queue.id, counts(&queue))], SAMPLE_PERIOD);
            let mut row = json!({});
            rates.describe(&queue, &mut row);
            assert_eq!(row["message_stats"]["publish_details"]["rate"], expected[0]);
            assert_eq!(row["messages_ready_details"]["rate"], expected[1]);
        }
    }
}
