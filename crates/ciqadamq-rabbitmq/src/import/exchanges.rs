//! The exchanges' part of the report.

use std::collections::HashMap;
use std::fmt;

use ciqadamq_core::Pattern;
use serde::Serialize;

use super::queues::{QueueOutcome, UNLIMITED};
use super::report::{Kind, write_findings};
use super::{Entry, notes};
use crate::exchanges::ExchangeEntry;
use crate::queues::{Layout, Merged};

#[derive(Debug, Default, Serialize)]
pub(super) struct ExchangeReport {
    created: usize,
    unchanged: usize,
    skipped: usize,
    /// The number of new bindings between exchanges.
    pub(super) new_bindings: usize,
    /// Users with limited topics whose write permission matches an imported exchange.
    limited_writers: usize,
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
    /// Reports the exchanges that are left out, and those that depend on them.
    pub(super) fn review(&mut self, layout: &Layout) {
        for name in &layout.plugin_exchanges {
            let reason = "has a type other than direct, fanout, topic and headers, and is left out with its bindings";
            self.add(Kind::Skipped, name, reason, "Keep its clients on RabbitMQ.");
        }
        for entry in layout.exchanges.values() {
            if let Some(lost) = entry.alternate.as_ref().filter(|name| layout.plugin_exchanges.contains(*name)) {
                let reason = format!("drops unroutable messages, because the alternate exchange {lost:?} is left out");
                self.add(Kind::Narrowed, &entry.name, &reason, notes::REPLACE_EXCHANGE);
            }
        }
    }

    /// Returns a warning if users whose topics are limited can publish to one of the exchanges with any key.
    pub(super) fn find_writers(&mut self, users: &[Entry], exchanges: &[ExchangeEntry]) -> Option<String> {
        let matching = |regex: &str| -> Vec<&str> {
            let Some(pattern) = Pattern::new(regex).ok().filter(|_| !regex.is_empty()) else { return Vec::new() };
            let open = exchanges.iter().filter(|exchange| !exchange.is_internal);
            open.map(|exchange| &*exchange.name).filter(|name| pattern.is_match(name)).collect()
        };
        let mut matches = HashMap::new();
        let mut example = None;
        for Entry { name, profile, .. } in users.iter().filter(|_| !exchanges.is_empty()) {
            let is_limited =
                profile.mqtt_topics().map_or(!profile.unrestricted, |row| !UNLIMITED.contains(&&*row.write));
            let Some(resources) = profile.resources.as_ref().filter(|_| is_limited) else { continue };
            let writable = matches.entry(&resources.write).or_insert_with(|| matching(&resources.write));
            let has_no_row = |exchange: &&str| profile.topics.iter().all(|row| row.exchange != *exchange);
            if let Some(exchange) = writable.iter().copied().find(has_no_row) {
                self.limited_writers += 1;
                example = example.or(Some((name, exchange)));
            }
        }
        let (user, exchange) = example?;
        Some(format!(
            "Users with limited topics can publish to an imported exchange over AMQP ({}), such as {user:?} to {exchange:?}. As in \
             RabbitMQ, they can use any routing key there, also that of another user. {}",
            self.limited_writers,
            notes::narrow_devices()
        ))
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
