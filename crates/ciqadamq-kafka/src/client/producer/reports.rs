//! What a forwarder tells the log, the metrics and the list of problems.

use std::time::Instant;

use ciqadamq_broker::BridgeMessage;
use ciqadamq_core::excerpt;
use rdkafka::error::RDKafkaErrorCode as Code;
use tracing::warn;

use super::Forwarder;
use crate::status::{Part, Trouble};

impl Forwarder<'_> {
    /// Each confirmation ends the wait for one, so that trouble lasts only while Kafka confirms nothing.
    pub(super) fn update_status(&self) {
        if self.outbox.is_empty() {
            self.worker.clear(Part::Records);
        } else {
            self.worker.note(Part::Records, Trouble::Unconfirmed);
        }
        if self.holds.is_empty() && self.keeps_trouble_until <= Instant::now() {
            self.worker.clear(Part::Topics);
        }
    }

    /// For a response of Kafka that settles a record.
    pub(super) fn clear_troubles(&self) {
        self.worker.clear(Part::Connection);
        self.worker.clear(Part::Records);
    }

    /// For a record that waits for the next producer.
    pub(super) fn report_kept(&self, reason: Code) {
        self.worker.report_failure(format_args!("cannot write the messages of `{}`: {reason}", self.route.filter));
        let trouble = match reason {
            Code::InvalidTimestamp => Trouble::Clock,
            // Another record has the reason.
            Code::Fatal | Code::InvalidDifferentRecord => Trouble::Unconfirmed,
            _ => Trouble::Write(reason.to_string()),
        };
        self.worker.note(Part::Records, trouble);
    }

    pub(super) fn report_hold(&self, topic: &str, reason: Code) {
        self.worker.counters.errors.inc();
        if let Some(suppressed) = self.worker.log.spend() {
            let fate = if self.waits_for(topic, reason) {
                "wait"
            } else if self.route.limits.is_durable {
                "are parked if this lasts"
            } else {
                "are dropped if this lasts for 30 s"
            };
            warn!(
                bridge = self.worker.bridge,
                topic,
                %reason,
                messages = fate,
                suppressed,
                "cannot write to the Kafka topic"
            );
        }
    }

    /// For a held topic that a probe has found failing.
    pub(super) fn report_failing(&self, name: String, reason: Code, is_about_topic: bool) {
        let waits = self.waits_for(&name, reason);
        let trouble = if is_about_topic {
            Trouble::Topic { name, reason: reason.to_string(), waits }
        } else {
            Trouble::NoKey { name }
        };
        self.worker.counters.errors.inc_by(waits.into());
        self.worker.note(Part::Topics, trouble);
    }

    pub(super) fn report_parking(&self, message: &BridgeMessage, reason: Code) {
        self.worker.counters.errors.inc();
        if let Some(suppressed) = self.worker.log.spend() {
            warn!(
                bridge = self.worker.bridge,
                topic = excerpt(&message.publish().topic),
                client_id = excerpt(&message.from().client_id),
                bytes = message.publish().payload.len(),
                %reason,
                suppressed,
                "Kafka refuses a record; the message is parked if this lasts for 30 s"
            );
        }
    }

    pub(super) fn report_refusal(&self, message: &BridgeMessage, reason: Code) {
        let (loss, setting) = match reason {
            Code::MessageSizeTooLarge | Code::MessageBatchTooLarge => {
                ("too large for Kafka", "the topic's max.message.bytes and the bridge's properties")
            }
            Code::InvalidRecord | Code::InvalidMessage => {
                ("invalid for Kafka", "the topic's schema and the entry's remote.key")
            }
            _ => ("no usable Kafka topic", "the entry's remote.topic and the topics in the log"),
        };
        self.worker.report_skipped(1, loss, setting);
        if let Some(suppressed) = self.worker.log.spend_for(loss) {
            warn!(
                bridge = self.worker.bridge,
                topic = excerpt(&message.publish().topic),
                client_id = excerpt(&message.from().client_id),
                bytes = message.publish().payload.len(),
                %reason,
                suppressed,
                "Kafka refuses a record for good; the message is dropped"
            );
        }
    }
}
