//! Moves messages between the outbox and the [held topics](crate::egress::Holds), and probes those topics.

use std::time::Instant;

use ciqadamq_broker::BridgeMessage;
use rdkafka::error::RDKafkaErrorCode as Code;

use super::{Forwarder, topic_of};
use crate::client::RETRY_DELAY;
use crate::client::probe::Probe;
use crate::client::writer::fault_of;
use crate::egress::{Fault, Finding, Patience};

/// After a probe that skips this many messages, the next one follows at once, because more are likely to fill the window.
const MANY_SKIPPED: usize = 256;
/// The window is crowded when the held messages take a quarter of its messages or bytes.
const CROWDED_MESSAGES: usize = 1024;
const CROWDED_BYTES: usize = 4 << 20;

impl Forwarder<'_> {
    /// Puts a message behind the others of its topic.
    pub(super) fn admit(&mut self, message: BridgeMessage) {
        let topic = if self.holds.is_empty() { None } else { topic_of(self.route, &message) };
        let unheld = match topic {
            Some(topic) => self.holds.offer(&topic, message),
            None => Some(message),
        };
        match unheld {
            // Such a record goes alone, so that Kafka refuses no batch for it again.
            Some(message) if message.has_failed() => self.outbox.resume(vec![message], Vec::new()),
            Some(message) => self.outbox.push(message),
            None => {}
        }
    }

    /// Notes that Kafka has a message.
    pub(super) fn note_written(&mut self, message: &BridgeMessage) {
        self.worker.counters.records.inc();
        if !self.route.has_one_topic()
            && let Some(topic) = topic_of(self.route, message)
        {
            self.worked.insert(&topic);
        }
    }

    /// Saves the topics that have begun to work, for the queue's next consumer.
    pub(super) async fn save_worked(&mut self) {
        if self.route.has_one_topic() || Instant::now() < self.save_at {
            return;
        }
        if let Err(error) = self.worked.sync().await {
            self.worker.report_failure(format_args!("cannot save the list of working topics: {error}"));
            self.save_at = Instant::now() + RETRY_DELAY;
        }
    }

    /// Whether a topic's messages are never skipped or parked for its failure. Any other topic may be a publisher's invention.
    pub(super) fn waits_for(&self, topic: &str, reason: Code) -> bool {
        proves_topic(reason)
            || self.route.has_one_topic()
            || self.route.limits.is_durable && self.worked.may_have(topic)
    }

    pub(super) fn hold_failed_topics(&mut self) {
        let failed = std::mem::take(&mut self.failed_topics);
        if failed.is_empty() {
            return;
        }
        let has_failed = |topic: String| failed.contains(&topic);
        let messages = self.outbox.extract(|message| topic_of(self.route, message).is_some_and(has_failed));
        self.progress_at = Instant::now();
        self.keeps_trouble_until = self.progress_at;
        failed.into_iter().for_each(|topic| self.holds.begin(topic, self.progress_at));
        messages.into_iter().for_each(|message| self.admit(message));
    }

    pub(super) fn start_probe(&mut self) {
        let now = Instant::now();
        if self.probe.is_some() || now < self.probe_at {
            return;
        }
        let records = self.holds.begin_probe(now);
        if !records.is_empty() {
            self.probe_at = now + RETRY_DELAY;
            self.probe = Some(Probe::start(self.worker, self.route, &records, now));
        }
    }

    pub(super) fn finish_probe(&mut self) {
        let Some(probe) = &mut self.probe else { return };
        let Some(mut outcomes) = probe.try_finish() else { return };
        let began_at = probe.began_at;
        self.probe = None;
        self.is_denied = false;
        let is_crowded = self.is_crowded();
        // The last failing topic is the listed one, and those that the entry waits for matter most.
        outcomes.sort_by_key(|(topic, (_, result))| self.waits_for(topic, reason_of(*result)));
        let mut receipts = Vec::new();
        let mut given_up = 0;
        for (topic, (step, result)) in outcomes {
            let reason = reason_of(result);
            if proves_topic(reason) {
                self.worked.insert(&topic);
            }
            let patience = self.patience_with(&topic, reason, is_crowded);
            let judged = result.map_err(|code| fault_of(code, false, self.route));
            match self.holds.conclude(&topic, (step, judged), began_at, patience) {
                Finding::Works { refused, written, later } => {
                    self.note_written(&written);
                    receipts.push(written.receipt());
                    self.outbox.resume(refused, later);
                }
                Finding::Fails { skipped } => {
                    let is_about_topic = judged == Err(Fault::Topic);
                    self.is_denied |= is_about_topic && patience == Patience::Unlimited;
                    self.report_failing(topic, reason, is_about_topic);
                    given_up += skipped.len();
                    for message in skipped {
                        if !self.park(&message, reason) {
                            self.report_refusal(&message, reason);
                            receipts.push(message.receipt());
                        }
                    }
                }
                // The entry's own producer waits for a Kafka that does not respond, and deals with any other error.
                Finding::Unclear(messages) => messages.into_iter().for_each(|message| self.outbox.push(message)),
            }
        }
        self.consumer.acknowledge(&receipts);
        if !receipts.is_empty() || given_up > 0 {
            self.progress_at = Instant::now();
        }
        if given_up >= MANY_SKIPPED {
            self.probe_at = Instant::now();
        }
    }

    fn patience_with(&self, topic: &str, reason: Code, is_crowded: bool) -> Patience {
        if self.waits_for(topic, reason) {
            Patience::Unlimited
        } else if is_crowded && !self.worked.may_have(topic) {
            Patience::Shared
        } else {
            Patience::Limited
        }
    }

    fn is_crowded(&self) -> bool {
        let held_bytes: usize = self.holds.messages().map(|message| message.publish().payload.len()).sum();
        held_bytes >= CROWDED_BYTES || self.holds.messages().count() >= CROWDED_MESSAGES
    }
}

/// Only a topic that exists, and that the bridge may write, judges records.
fn proves_topic(reason: Code) -> bool {
    matches!(reason, Code::InvalidRecord | Code::InvalidMessage | Code::UnsupportedForMessageFormat)
}

fn reason_of(result: Result<(), Code>) -> Code {
    result.err().unwrap_or(Code::NoError)
}
