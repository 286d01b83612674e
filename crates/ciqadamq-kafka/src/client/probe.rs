//! Offers Kafka the records of each held topic, one at a time.
//!
//! Each probe has a new producer. An older one repeats a topic's last error by itself, also while Kafka is down.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_broker::BridgeMessage;
use ciqadamq_core::watched;
use rdkafka::error::RDKafkaErrorCode as Code;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::timeout;

use super::Worker;
use super::writer::{Writer, fault_of};
use crate::egress::EgressRoute;

/// The longest wait for Kafka's responses.
const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// After this time a probe offers no further record, because the other topics wait for its end.
const OFFERING_TIME: Duration = Duration::from_secs(1);

/// The number of a topic's records that Kafka has refused before the last one, and that one's result.
pub(super) type Outcome = (usize, Result<(), Code>);

/// Dropping it abandons its records.
pub(super) struct Probe {
    pub(super) began_at: Instant,
    topics: Vec<String>,
    /// In the order of the topics.
    outcomes: oneshot::Receiver<Vec<Outcome>>,
}

/// The task of a probe. A record's id is its topic's place in the lists.
struct Offering {
    writer: Writer,
    route: Arc<EgressRoute>,
    offers: Vec<Vec<BridgeMessage>>,
    outcomes: Vec<Outcome>,
    in_flight: usize,
}

/// The result of a record without a report.
const NO_RESPONSE: Result<(), Code> = Err(Code::MessageTimedOut);

impl Probe {
    pub(super) fn start(
        worker: &Arc<Worker>,
        route: &Arc<EgressRoute>,
        records: &[(&str, Vec<&BridgeMessage>)],
        began_at: Instant,
    ) -> Self {
        let (sender, outcomes) = oneshot::channel();
        match Writer::new(worker, &route.properties(worker.node).for_probe()) {
            Ok(writer) => {
                let offering = Offering {
                    writer,
                    route: route.clone(),
                    offers: records.iter().map(|(_, messages)| messages.iter().copied().cloned().collect()).collect(),
                    outcomes: vec![(0, NO_RESPONSE); records.len()],
                    in_flight: 0,
                };
                tokio::spawn(watched("a Kafka probe", offering.run(sender)));
            }
            Err(problem) => worker.report_properties(problem),
        }
        Self { began_at, topics: records.iter().map(|(topic, _)| (*topic).into()).collect(), outcomes }
    }

    /// Each topic with its outcome, once the probe has ended.
    pub(super) fn try_finish(&mut self) -> Option<Vec<(String, Outcome)>> {
        let outcomes = match self.outcomes.try_recv() {
            Ok(outcomes) => outcomes,
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Closed) => vec![(0, NO_RESPONSE); self.topics.len()],
        };
        Some(self.topics.drain(..).zip(outcomes).collect())
    }
}

impl Offering {
    async fn run(mut self, mut sender: oneshot::Sender<Vec<Outcome>>) {
        tokio::select! {
            _ = timeout(RESPONSE_WAIT, self.offer_all()) => {}
            () = sender.closed() => {}
        }
        let Self { writer, mut outcomes, .. } = self;
        for (id, result) in writer.close().await {
            outcomes[id].1 = result;
        }
        // Without a receiver, the messages have returned to their queue.
        sender.send(outcomes).ok();
    }

    async fn offer_all(&mut self) {
        (0..self.offers.len()).for_each(|id| self.send(id, 0));
        // The time to connect does not count.
        let mut first_report_at = None;
        while self.in_flight > 0
            && let Some((id, result)) = self.writer.reports.recv().await
        {
            self.in_flight -= 1;
            self.outcomes[id].1 = result;
            let step = self.outcomes[id].0;
            let goes_on = result.is_err_and(|code| fault_of(code, false, &self.route).lets_probe_go_on(step));
            let has_time = first_report_at.get_or_insert_with(Instant::now).elapsed() < OFFERING_TIME;
            // Each topic gets a second record, however slow Kafka is.
            if goes_on && (has_time || step == 0) {
                self.send(id, step + 1);
            }
        }
    }

    fn send(&mut self, id: usize, step: usize) {
        let Some(message) = self.offers[id].get(step) else { return };
        let result = self.writer.send(&self.route, id, message);
        self.in_flight += usize::from(result.is_ok());
        self.outcomes[id] = (step, result.and(NO_RESPONSE));
    }
}
