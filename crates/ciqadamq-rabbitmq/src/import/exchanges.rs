//! The exchanges' part of the report.

use std::fmt;

use serde::Serialize;

use super::queues::QueueOutcome;
use super::report::{Kind, write_findings};
use crate::queues::Merged;

#[derive(Debug, Default, Serialize)]
pub(super) struct ExchangeReport {
    created: usize,
    unchanged: usize,
    skipped: usize,
    /// The bindings between exchanges.
    pub(super) new_bindings: usize,
    findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Finding {
    kind: Kind,
    exchange: String,
    reason: String,
    remedy: String,
}

impl ExchangeReport {
    pub(super) fn skip_plugin_exchange(&mut self, exchange: &str) {
        let reason = "has a type other than direct, fanout, topic and headers, and is left out with its bindings";
        self.add(Kind::Skipped, exchange, reason, "Keep its clients on RabbitMQ.");
    }

    pub(super) fn count(&mut self, exchange: &str, outcome: QueueOutcome) {
        match outcome {
            QueueOutcome::Done(Merged { is_created: true, .. }) => self.created += 1,
            QueueOutcome::Done(Merged { differs_in, .. }) => {
                self.unchanged += 1;
                if let Some(setting) = differs_in {
                    let reason =
                        format!("exists on the broker with another value of {setting}, and keeps its settings");
                    self.add(Kind::Notice, exchange, &reason, "To replace it, delete it and import again.");
                }
            }
            refusal => {
                let reason = format!("was refused: {}", refusal.reason());
                self.add(Kind::Skipped, exchange, &reason, "Remove the cause and import again.");
            }
        }
    }

    /// The counts as a sentence. `None` if the file has no exchanges and no bindings between them.
    pub(super) fn summary(&self) -> Option<String> {
        let Self { created, unchanged, skipped, new_bindings, .. } = self;
        (created + unchanged + skipped + new_bindings > 0).then(|| {
            format!(
                "Exchanges: {created} created, {unchanged} unchanged, {skipped} skipped. New bindings between them: {new_bindings}."
            )
        })
    }

    pub(super) fn add(&mut self, kind: Kind, exchange: &str, reason: &str, remedy: &str) {
        self.skipped += usize::from(kind == Kind::Skipped);
        self.findings.push(Finding { kind, exchange: exchange.into(), reason: reason.into(), remedy: remedy.into() });
    }
}

impl fmt::Display for ExchangeReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let findings = self.findings.iter().map(|one| (one.kind, &*one.reason, &*one.remedy, &*one.exchange));
        write_findings(f, " exchanges", findings)
    }
}
