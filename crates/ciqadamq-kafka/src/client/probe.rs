//! Offers Kafka one record of each held topic.
//!
//! Each probe has a new producer. An older one repeats a topic's last error by itself, also while Kafka is down.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_broker::BridgeMessage;
use rdkafka::error::RDKafkaErrorCode as Code;
use tokio::sync::oneshot::{self, error::TryRecvError};
use tokio::time::timeout;

use super::Worker;
use super::writer::{Report, Writer};
use crate::egress::EgressRoute;

/// The longest wait for Kafka's responses.
const RESPONSE_WAIT: Duration = Duration::from_secs(10);

/// Dropping it abandons its records.
pub(super) struct Probe {
    pub(super) began_at: Instant,
    /// A record's id is its topic's place in this list.
    topics: Vec<String>,
    reports: oneshot::Receiver<Vec<Report>>,
}

impl Probe {
    pub(super) fn start(
        worker: &Arc<Worker>,
        route: &EgressRoute,
        records: &[(&str, &BridgeMessage)],
        began_at: Instant,
    ) -> Self {
        let (sender, reports) = oneshot::channel();
        match Writer::new(worker, &route.properties(worker.node).for_probe()) {
            Ok(writer) => {
                let send = |id: &usize| writer.send(route, *id, records[*id].1).is_ok();
                let sent = (0..records.len()).filter(send).count();
                tokio::spawn(collect(writer, sent, sender));
            }
            Err(problem) => worker.report_properties(problem),
        }
        Self { began_at, topics: records.iter().map(|(topic, _)| (*topic).into()).collect(), reports }
    }

    /// Each topic with its result, once the probe has ended. A record without a report has timed out.
    pub(super) fn try_finish(&mut self) -> Option<Vec<(String, Result<(), Code>)>> {
        let reports = match self.reports.try_recv() {
            Ok(reports) => reports,
            Err(TryRecvError::Empty) => return None,
            Err(TryRecvError::Closed) => Vec::new(),
        };
        let mut results: Vec<_> = self.topics.drain(..).map(|topic| (topic, Err(Code::MessageTimedOut))).collect();
        for (id, result) in reports {
            results[id].1 = result;
        }
        Some(results)
    }
}

async fn collect(mut writer: Writer, sent: usize, mut sender: oneshot::Sender<Vec<Report>>) {
    let mut reports = Vec::new();
    let receive = async {
        while reports.len() < sent
            && let Some(report) = writer.reports.recv().await
        {
            reports.push(report);
        }
    };
    tokio::select! {
        _ = timeout(RESPONSE_WAIT, receive) => {}
        () = sender.closed() => {}
    }
    reports.extend(writer.close().await);
    // Without a receiver, the messages have returned to their queue.
    sender.send(reports).ok();
}
