//! Chooses the queues to import, and reports what they lose and who can read them.

use std::collections::{HashMap, HashSet};
use std::fmt;

use ciqadamq_core::{Pattern, QueueSettings};
use serde::{Deserialize, Serialize};

use super::report::{Kind, write_findings};
use super::{Entry, notes};
use crate::policies::PolicyEntry;
use crate::queues::{Gap, Layout, Merged, QueueEntry};

/// Topic regexes that allow every topic.
pub(super) const UNLIMITED: [&str; 3] = [".*", "^.*", "^.*$"];

/// A node's result for one queue, exchange or binding.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum QueueOutcome {
    Done(Merged),
    Missing,
    Refused(String),
}

impl QueueOutcome {
    /// Why the node did not make the change.
    pub(super) fn reason(&self) -> &str {
        if let Self::Refused(reason) = self { reason } else { "there is no such queue" }
    }
}

/// The queues' part of the report.
#[derive(Debug, Default, Serialize)]
pub(super) struct QueueReport {
    created: usize,
    /// Queues that already existed, and got a new binding to the MQTT exchange.
    updated: usize,
    unchanged: usize,
    skipped: usize,
    pub(super) new_bindings: usize,
    /// Users with limited topics whose read permission matches an imported queue.
    limited_readers: usize,
    findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
struct Finding {
    kind: Kind,
    queue: String,
    reason: String,
    remedy: String,
}

impl QueueReport {
    /// Takes the queues to import out of the layout, and removes the bindings of the others.
    pub(super) fn plan(&mut self, layout: &mut Layout) -> Vec<QueueEntry> {
        let bound: HashSet<_> =
            layout.bindings.iter().filter(|one| !one.is_to_exchange).map(|one| one.destination.clone()).collect();
        let mut skipped = HashSet::new();
        for (queue, gap) in &layout.gaps {
            self.add_gap(queue, gap);
        }
        let policies: Vec<Pattern> = layout.policies.iter().filter_map(limiting_pattern).collect();
        let mut planned = Vec::new();
        for entry in std::mem::take(&mut layout.queues).into_values() {
            match &entry.settings {
                // An auto-delete queue may have a random name. Nobody would then consume the imported copy, so it would
                // never be deleted.
                Some(settings) if settings.is_auto_delete => {
                    let reason = "is auto-delete, so it ends when its consumers leave RabbitMQ";
                    self.add(Kind::Skipped, &entry.name, reason, "Its consumer declares it again.");
                    skipped.insert(entry.name);
                    continue;
                }
                Some(settings) => self.review(&entry, settings, bound.contains(&entry.name), &policies),
                None => {}
            }
            if let Some(lost) =
                entry.dead_letter_exchange.as_ref().filter(|name| layout.plugin_exchanges.contains(*name))
            {
                let reason = format!("drops its dead letters, because the exchange {lost:?} is left out");
                self.add(Kind::Narrowed, &entry.name, &reason, notes::REPLACE_EXCHANGE);
            }
            planned.push(entry);
        }
        layout.bindings.retain(|one| one.is_to_exchange || !skipped.contains(&one.destination));
        planned
    }

    /// Returns a warning if users whose topics are limited can consume one of the queues.
    pub(super) fn find_readers(&mut self, users: &[Entry], queues: &[QueueEntry]) -> Option<String> {
        let first_match = |regex: &str| {
            let pattern = Pattern::new(regex).ok().filter(|_| !regex.is_empty())?;
            queues.iter().position(|queue| pattern.is_match(&queue.name))
        };
        let mut matches = HashMap::new();
        let mut example = None;
        for user in users.iter().filter(|user| !queues.is_empty() && !UNLIMITED.contains(&user.profile.read_regex())) {
            let Some(resources) = &user.profile.resources else { continue };
            if let Some(index) = *matches.entry(&resources.read).or_insert_with(|| first_match(&resources.read)) {
                self.limited_readers += 1;
                example = example.or(Some((&user.name, &queues[index].name)));
            }
        }
        let (user, queue) = example?;
        Some(format!(
            "Users with limited topics can consume an imported queue over AMQP ({}), such as {user:?} from {queue:?}. As in RabbitMQ, \
             consuming needs only the read permission on the queue's name, and no topic regex applies. {}",
            self.limited_readers,
            notes::narrow_devices()
        ))
    }

    pub(super) fn count(&mut self, queue: &str, outcome: QueueOutcome) {
        match outcome {
            QueueOutcome::Done(Merged { is_created, differs_in, new_bindings }) => {
                self.new_bindings += new_bindings;
                match (is_created, new_bindings) {
                    (true, _) => self.created += 1,
                    (false, 0) => self.unchanged += 1,
                    (false, _) => self.updated += 1,
                }
                if let Some(setting) = differs_in {
                    let reason =
                        format!("exists on the broker with another value of {setting}, and keeps its settings");
                    let remedy =
                        "To replace it and discard its messages, run `ciqadamq queues delete QUEUE` and import again.";
                    self.add(Kind::Notice, queue, &reason, remedy);
                }
            }
            QueueOutcome::Missing => {
                let reason = "has bindings, but is neither in the file's `queues` nor on the broker";
                self.add(Kind::Skipped, queue, reason, "Add it to the file, or let its consumer declare and bind it.");
            }
            QueueOutcome::Refused(reason) => {
                let remedy = "It may exist without some bindings. Remove the cause and import again.";
                self.add(Kind::Skipped, queue, &format!("was refused: {reason}"), remedy);
            }
        }
    }

    /// The counts as a sentence. `None` if the file has no queues.
    pub(super) fn summary(&self) -> Option<String> {
        let Self { created, updated, unchanged, skipped, new_bindings, .. } = self;
        (created + updated + unchanged + skipped > 0).then(|| {
            format!(
                "Queues: {created} created, {updated} updated, {unchanged} unchanged, {skipped} skipped. New bindings: {new_bindings}."
            )
        })
    }

    fn review(&mut self, entry: &QueueEntry, settings: &QueueSettings, has_other_bindings: bool, policies: &[Pattern]) {
        if policies.iter().any(|pattern| pattern.is_match(&entry.name)) {
            return;
        }
        let limits = [settings.message_ttl_millis, settings.messages_max, settings.bytes_max, settings.expires_millis];
        if (has_other_bindings || !entry.bindings.is_empty()) && limits.iter().all(Option::is_none) {
            let reason = "has no TTL or length limit, and collects messages from now on";
            let remedy = "If no backend will consume it, run `ciqadamq queues delete QUEUE` before it fills the store.";
            self.add(Kind::Notice, &entry.name, reason, remedy);
        }
    }

    fn add_gap(&mut self, queue: &str, gap: &Gap) {
        let (kind, remedy) = match gap {
            Gap::Feature(_) => (
                Kind::Skipped,
                "Keep its clients on RabbitMQ. Or remove the argument from the file and from the backend's \
                 declaration, and import again.",
            ),
            Gap::GeneratedName => (Kind::Skipped, "That client declares a new queue when it connects."),
            Gap::EventKey => (Kind::Skipped, "Choose another key, or declare it as a superuser."),
            Gap::Exchange(_) => {
                (Kind::Narrowed, "Bind it to another exchange, or publish to its name through the default exchange.")
            }
            Gap::ReservedKey(_) => (Kind::Narrowed, "Add the binding as a superuser."),
        };
        self.add(kind, queue, &gap.reason(), remedy);
    }

    pub(super) fn add(&mut self, kind: Kind, queue: &str, reason: &str, remedy: &str) {
        self.skipped += usize::from(kind == Kind::Skipped);
        self.findings.push(Finding { kind, queue: queue.into(), reason: reason.into(), remedy: remedy.into() });
    }
}

impl fmt::Display for QueueReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let findings = self.findings.iter().map(|one| (one.kind, &*one.reason, &*one.remedy, &*one.queue));
        write_findings(f, " queues", findings)
    }
}

/// The pattern of a policy that sets a TTL or a length limit.
fn limiting_pattern(PolicyEntry { body, .. }: &PolicyEntry) -> Option<Pattern> {
    let keys = ["message-ttl", "max-length", "max-length-bytes", "expires"];
    let has_limit = keys.iter().any(|key| !body["definition"][key].is_null());
    Pattern::new(body["pattern"].as_str().filter(|_| has_limit)?).ok()
}
