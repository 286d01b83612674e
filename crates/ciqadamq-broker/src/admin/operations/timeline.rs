//! This node's statistics of the last hour, in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::Sample;
use ciqadamq_os::resources::memory::resident_bytes;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::base::env::Env;
use crate::sessions::Sessions;

pub(crate) const INTERVAL_SECS: u32 = 5;
const INTERVAL_MILLIS: i64 = INTERVAL_SECS as i64 * 1000;
const SAMPLES_MAX: usize = 3600 / INTERVAL_SECS as usize;

pub(crate) struct Timeline {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    samples: Mutex<Samples>,
}

/// Oldest first, and at most one for each time.
#[derive(Default)]
struct Samples(VecDeque<Sample>);

impl Timeline {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>) -> Self {
        Self { env, sessions, samples: Mutex::default() }
    }

    /// The samples that are later than `since`.
    pub(crate) fn since(&self, since: i64) -> Vec<Sample> {
        self.samples.lock().0.iter().filter(|sample| sample.at > since).copied().collect()
    }

    /// Takes a sample at each interval, and sets the gauges of memory and free disk space. Runs until it is cancelled.
    pub(crate) async fn record(self: Arc<Self>) {
        loop {
            let sample = self.measure().await;
            let metrics = self.env.metrics();
            metrics.memory_bytes.set(sample.memory_bytes.unwrap_or(0) as i64);
            metrics.disk_free_bytes.set(sample.disk_free_bytes.unwrap_or(0) as i64);
            self.samples.lock().push(sample);
            let elapsed = self.sessions.replica().log.now().rem_euclid(INTERVAL_MILLIS);
            sleep(Duration::from_millis((INTERVAL_MILLIS - elapsed) as u64)).await;
        }
    }

    async fn measure(&self) -> Sample {
        let replica = self.sessions.replica();
        let now = replica.log.now();
        let usage = replica.read(|state| state.usage());
        let mut sample = Sample {
            at: now - now.rem_euclid(INTERVAL_MILLIS),
            connections: self.sessions.table().len() as u64,
            sessions: replica.read(|state| state.session_count() as u64),
            received: self.env.metrics().received.get(),
            sent: self.env.metrics().sent.get(),
            dropped: self.env.recorder().dropped_total(),
            refused: self.env.metrics().discards.refusals(),
            queued: self.env.scx().stats.message_queues.count().max(0) as u64,
            store_messages: usage.messages,
            store_bytes: usage.bytes,
            disk_bytes: replica.log.status().disk_bytes,
            ..Sample::default()
        };
        let path = replica.log.config().path.clone();
        let measuring = spawn_blocking(move || (resident_bytes(), fs2::available_space(path).ok()));
        (sample.memory_bytes, sample.disk_free_bytes) = measuring.await.unwrap_or_default();
        sample
    }
}

impl Samples {
    fn push(&mut self, sample: Sample) {
        // The log time goes back when a wrong clock is corrected.
        while self.0.pop_back_if(|last| last.at >= sample.at).is_some() {}
        if self.0.len() == SAMPLES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(sample);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_cover_one_hour_and_stay_in_order() {
        let mut samples = Samples::default();
        for step in (1..=1000).chain([990]) {
            let sample = Sample { at: step * INTERVAL_MILLIS, ..Sample::default() };
            samples.push(sample);
        }
        let steps: Vec<_> = samples.0.iter().map(|sample| sample.at / INTERVAL_MILLIS).collect();
        assert_eq!(steps, Vec::from_iter(281..=990));
    }
}
