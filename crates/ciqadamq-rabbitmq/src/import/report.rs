//! What an import did, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;

use super::exchanges::ExchangeReport;
use super::queues::{QueueOutcome, QueueReport};
use super::{Options, Outcome, PolicyOutcome};
use crate::accounts::Effect;
use crate::exchanges::BindingEntry;

/// The result of an import.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    dry_run: bool,
    vhost: String,
    created: usize,
    updated: usize,
    unchanged: usize,
    skipped: usize,
    /// Users whose regex names no userid.
    own_userids: usize,
    findings: Vec<Finding>,
    pub(super) exchanges: ExchangeReport,
    pub(super) queues: QueueReport,
    policies: PolicyCounts,
    pub(super) notes: Vec<String>,
}

#[derive(Debug, Default, Serialize)]
struct PolicyCounts {
    created: usize,
    updated: usize,
    unchanged: usize,
    skipped: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    /// The user, exchange or queue is not imported.
    Skipped,
    /// The user may do less than in RabbitMQ, or the queue loses a binding.
    Narrowed,
    Notice,
}

#[derive(Debug, Serialize)]
struct Finding {
    kind: Kind,
    user: String,
    reason: String,
    remedy: String,
}

impl Report {
    pub(super) fn new(options: &Options, notes: Vec<String>) -> Self {
        Self { dry_run: options.dry_run, vhost: options.vhost.clone(), notes, ..Self::default() }
    }

    pub(super) fn add(&mut self, kind: Kind, user: &str, reason: &str, remedy: &str) {
        self.skipped += usize::from(kind == Kind::Skipped);
        self.findings.push(Finding { kind, user: user.into(), reason: reason.into(), remedy: remedy.into() });
    }

    pub(super) fn count_policy(&mut self, name: &str, outcome: PolicyOutcome) {
        match outcome {
            PolicyOutcome::Done(Effect::Created) => self.policies.created += 1,
            PolicyOutcome::Done(Effect::Updated) => self.policies.updated += 1,
            PolicyOutcome::Done(Effect::Unchanged) => self.policies.unchanged += 1,
            PolicyOutcome::Refused(reason) => {
                self.policies.skipped += 1;
                self.notes.push(format!("Policy {name:?} is not imported: {reason}."));
            }
        }
    }

    /// Counts a binding in the report of its destination, which is an exchange or a queue.
    pub(super) fn count_binding(&mut self, binding: &BindingEntry, outcome: QueueOutcome) {
        let BindingEntry { source, destination, is_to_exchange, .. } = binding;
        let remedy = "Add the missing exchange or queue to the file, or let the backend declare and bind it.";
        match outcome {
            QueueOutcome::Done(merged) if *is_to_exchange => self.exchanges.new_bindings += merged.new_bindings,
            QueueOutcome::Done(merged) => self.queues.new_bindings += merged.new_bindings,
            refusal => {
                let reason = format!("loses a binding to the exchange {source:?}: {}", refusal.reason());
                if *is_to_exchange {
                    self.exchanges.add(Kind::Narrowed, destination, &reason, remedy);
                } else {
                    self.queues.add(Kind::Narrowed, destination, &reason, remedy);
                }
            }
        }
    }

    pub(super) fn count(&mut self, user: &str, outcome: Outcome) {
        match outcome {
            Outcome::Done { effect, has_own_userid } => {
                self.own_userids += usize::from(has_own_userid);
                match effect {
                    Effect::Created => self.created += 1,
                    Effect::Updated => self.updated += 1,
                    Effect::Unchanged => self.unchanged += 1,
                }
            }
            Outcome::Native => {
                let remedy = "To replace it, run `ciqadamq users delete USER` and import again.";
                self.add(Kind::Skipped, user, "exists as a native user, which an import never changes", remedy);
            }
            Outcome::Invalid(reason) => {
                let remedy = "Correct the user and import again. If it was imported before, it keeps its old password and permissions.";
                self.add(Kind::Skipped, user, &reason, remedy);
            }
        }
    }
}

impl PolicyCounts {
    /// `None` if the file has no policies.
    fn summary(&self) -> Option<String> {
        let Self { created, updated, unchanged, skipped } = self;
        (created + updated + unchanged + skipped > 0).then(|| {
            format!("Policies: {created} created, {updated} updated, {unchanged} unchanged, {skipped} skipped.")
        })
    }
}

/// Groups findings, each given by its kind, reason, remedy and name. `label` follows a group's kind.
pub(super) fn write_findings<'a>(
    f: &mut fmt::Formatter<'_>,
    label: &str,
    findings: impl Iterator<Item = (Kind, &'a str, &'a str, &'a str)>,
) -> fmt::Result {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (kind, reason, remedy, name) in findings {
        groups.entry((kind, reason, remedy)).or_default().push(name);
    }
    for ((kind, reason, remedy), names) in groups {
        writeln!(f, "{kind:?}{label} ({}): {reason}.\n  {remedy}", names.len())?;
        names.iter().try_for_each(|name| writeln!(f, "  - {}", name.escape_debug()))?;
        writeln!(f)?;
    }
    Ok(())
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_findings(f, "", self.findings.iter().map(|one| (one.kind, &*one.reason, &*one.remedy, &*one.user)))?;
        write!(f, "{}{}", self.exchanges, self.queues)?;
        self.notes.iter().try_for_each(|note| writeln!(f, "Note: {note}"))?;
        let Self { vhost, created, updated, unchanged, skipped, own_userids, .. } = self;
        if *own_userids > 0 {
            writeln!(
                f,
                "Note: Users whose read regex names no single userid get their own ({own_userids}). See --userid-pattern."
            )?;
        }
        self.exchanges
            .summary()
            .iter()
            .chain(&self.queues.summary())
            .chain(&self.policies.summary())
            .try_for_each(|summary| writeln!(f, "{summary}"))?;
        write!(f, "Vhost {vhost:?}: {created} created, {updated} updated, {unchanged} unchanged, {skipped} skipped.")?;
        if self.dry_run { f.write_str(" This was a dry run; nothing was changed.") } else { Ok(()) }
    }
}
