//! Moves messages between the outbox and the [held topics](crate::egress::Holds), and probes those topics.

use std::time::Instant;

use ciqadamq_broker::BridgeMessage;

use super::{Forwarder, topic_of};
use crate::client::RETRY_DELAY;
use crate::client::probe::Probe;
use crate::client::writer::fault_of;
use crate::egress::Fault;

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
        if let Some(message) = unheld {
            self.outbox.push(message);
        }
    }

    pub(super) fn hold_failed_topics(&mut self) {
        let failed = std::mem::take(&mut self.failed_topics);
        if failed.is_empty() {
            return;
        }
        let has_failed = |topic: String| failed.contains(&topic);
        let messages = self.outbox.extract(|message| topic_of(self.route, message).is_some_and(has_failed));
        self.progress_at = Instant::now();
        failed.into_iter().for_each(|topic| self.holds.begin(topic, self.progress_at));
        messages.into_iter().for_each(|message| self.admit(message));
    }

    pub(super) fn start_probe(&mut self) {
        let now = Instant::now();
        if self.probe.is_some() || now < self.probe_at {
            return;
        }
        self.probe_at = now + RETRY_DELAY;
        let records = self.holds.begin_probe(now);
        if !records.is_empty() {
            self.probe = Some(Probe::start(self.worker, self.route, &records, now));
        }
    }

    pub(super) fn finish_probe(&mut self) {
        let Some(probe) = &mut self.probe else { return };
        let Some(results) = probe.try_finish() else { return };
        let began_at = probe.began_at;
        self.probe = None;
        let mut receipts = Vec::new();
        let mut skipped = 0;
        let held_bytes: usize = self.holds.messages().map(|message| message.publish().payload.len()).sum();
        let is_crowded = held_bytes >= CROWDED_BYTES || self.holds.messages().count() >= CROWDED_MESSAGES;
        for (topic, result) in results {
            if let Err(code) = result
                && fault_of(code, false, self.route) == Fault::Topic
            {
                self.report_failing(&topic, code);
                for message in self.holds.fail(&topic, began_at, is_crowded) {
                    self.report_refusal(&message, code);
                    receipts.push(message.receipt());
                    skipped += 1;
                }
                continue;
            }
            // The entry's own producer waits for a Kafka that does not respond, and deals with any other error.
            let mut messages = self.holds.release(&topic);
            if let Some(written) = messages.pop_front_if(|_| result.is_ok()) {
                self.worker.counters.records.inc();
                receipts.push(written.receipt());
                self.holds.note_working(topic);
            }
            messages.into_iter().for_each(|message| self.outbox.push(message));
        }
        self.consumer.acknowledge(&receipts);
        if skipped >= MANY_SKIPPED {
            self.probe_at = Instant::now();
        }
    }
}
