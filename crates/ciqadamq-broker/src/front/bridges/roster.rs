//! The bridge queues that this node's configuration has.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use ciqadamq_core::{WorkSettings, filter_contains};
use ciqadamq_session_state::{Feature, GroupDeclaration, Millis, SessionId, State};
use parking_lot::Mutex;

use super::name::QueueName;
use crate::replica::Replica;

/// How long a queue keeps its messages, and how many. It applies from cluster version 7 on.
#[derive(Clone, Copy)]
pub struct QueueLimits {
    /// Whether the queue ignores `mqtt.message_expiry_secs`, and is never abandoned.
    pub is_durable: bool,
    /// The queue drops its oldest messages beyond this number. Those that a consumer has taken do not count.
    pub messages_max: Option<NonZeroU64>,
}

#[derive(Default)]
pub(crate) struct Roster(Mutex<BTreeMap<QueueName, Entry>>);

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) name: QueueName,
    /// `None` leaves the group undeclared.
    pub(super) declaration: Option<GroupDeclaration>,
    pub(super) work: Option<WorkSettings>,
    /// The session for which this node has declared the group, and when that was created. Each node declares only once for a
    /// session, so that nodes with different files do not take turns.
    pub(super) declared_for: Option<(SessionId, Millis)>,
    /// Whether the group was missing when this node first looked. `None` until then.
    is_new: Option<bool>,
}

impl QueueLimits {
    fn declaration(self) -> GroupDeclaration {
        GroupDeclaration { is_durable: self.is_durable, messages_max: self.messages_max, ..GroupDeclaration::default() }
    }
}

impl Entry {
    /// Whether the queue takes messages. A work queue has no session until the cluster version allows work queues.
    pub(super) fn exists(&self, replica: &Replica) -> bool {
        if self.work.is_some() && !replica.has(Feature::WorkQueues) {
            return replica.read(|state| self.is_open(state));
        }
        replica.read(|state| self.name.member(state).is_some())
    }

    pub(super) fn is_open(&self, state: &State) -> bool {
        state.group_declaration(&self.name.group).is_some_and(|declaration| !declaration.is_closed)
    }
}

impl Roster {
    /// The queues as [`QueueName::as_str`] names them.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.lock().keys().map(|name| name.as_str().into()).collect()
    }

    pub(super) fn insert(&self, name: QueueName, limits: Option<QueueLimits>) {
        let declaration = limits.map(QueueLimits::declaration);
        self.0.lock().insert(name.clone(), Entry { name, declaration, work: None, declared_for: None, is_new: None });
    }

    /// Changes the settings of a work queue, which this node then declares again.
    pub(super) fn configure(&self, name: &QueueName, limits: QueueLimits, work: WorkSettings) {
        if let Some(entry) = self.0.lock().get_mut(name) {
            entry.declaration = Some(limits.declaration());
            entry.work = Some(work);
            entry.declared_for = None;
        }
    }

    pub(super) fn entry(&self, name: &QueueName) -> Option<Entry> {
        self.0.lock().get(name).cloned()
    }

    pub(super) fn retain(&self, mut keeps: impl FnMut(&QueueName) -> bool) {
        self.0.lock().retain(|name, _| keeps(name));
    }

    pub(super) fn entries(&self) -> Vec<Entry> {
        self.0.lock().values().cloned().collect()
    }

    /// Notes which queues are new. Call it before one is created.
    pub(super) fn look(&self, state: &State) {
        for entry in self.0.lock().values_mut() {
            entry.is_new.get_or_insert_with(|| state.share(&entry.name.group).is_none());
        }
    }

    pub(super) fn note_declared(&self, declared: &Entry, session: (SessionId, Millis)) {
        let mut entries = self.0.lock();
        // The plugin may have read its file again meanwhile.
        if let Some(entry) = entries.get_mut(&declared.name)
            && entry.declaration == declared.declaration
            && entry.work == declared.work
        {
            entry.declared_for = Some(session);
        }
    }
}

/// The entry that an edit has made of a queue that is no longer configured.
///
/// It is new and of the same kind, and has kept the name with a wider filter, or else the filter. If several fit, none
/// is chosen, because the messages could go to the wrong place.
///
/// Only the first node with the edit knows that an entry is new. A work queue with the same name and a wider filter need
/// only be younger, because its reader relies on every node's choice. See [`super::former`].
pub(super) fn successor<'a>(state: &State, entries: &'a [Entry], old: &QueueName) -> Option<&'a Entry> {
    choose(entries, old, |entry| entry.work.is_some() && state.share(&entry.name.group) > state.share(&old.group))
}

fn choose<'a>(entries: &'a [Entry], old: &QueueName, is_younger: impl Fn(&Entry) -> bool) -> Option<&'a Entry> {
    let new = || entries.iter().filter(|entry| entry.is_new == Some(true) && entry.name.kind() == old.kind());
    let old = &old.group;
    let has_wider_filter =
        |entry: &&Entry| entry.name.group.share == old.share && filter_contains(&entry.name.group.filter, &old.filter);
    let mut fitting: Vec<_> = new().filter(has_wider_filter).collect();
    if fitting.is_empty() {
        fitting.extend(entries.iter().filter(has_wider_filter).filter(|entry| is_younger(entry)));
    }
    if fitting.is_empty() {
        fitting.extend(new().filter(|entry| entry.name.group.filter == old.filter));
    }
    fitting.pop().filter(|_| fitting.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_new_entry_with_the_name_or_the_filter_succeeds_a_queue() {
        let old = QueueName::new("kafka", "out", "a/+");
        let successor_among = |queues: &[(&str, &str, bool)]| {
            let entry = |(name, filter, is_new): &(&str, &str, bool)| {
                let name = QueueName::new("kafka", name, filter);
                Entry { name, declaration: None, work: None, declared_for: None, is_new: Some(*is_new) }
            };
            let entries: Vec<_> = queues.iter().map(entry).collect();
            choose(&entries, &old, |_| false).map(|entry| entry.name.as_str().to_owned()).unwrap_or_default()
        };
        assert_eq!(successor_among(&[("out", "a/#", true), ("out", "#", false)]), "kafka+out/a/#");
        assert_eq!(successor_among(&[("out", "a/b", true), ("copy", "a/+", true)]), "kafka+copy/a/+");
        assert_eq!(successor_among(&[("renamed", "a/+", true)]), "kafka+renamed/a/+");
        assert_eq!(successor_among(&[("out", "a/#", true), ("out", "#", true)]), "");
        assert_eq!(successor_among(&[("out", "a/b", true), ("out", "+/b", true)]), "");
        assert_eq!(successor_among(&[("out", "b/+", true), ("renamed", "a/#", true)]), "");

        let name = QueueName::new("http", "out", "a/+");
        let of_other_kind = Entry { name, declaration: None, work: None, declared_for: None, is_new: Some(true) };
        assert!(choose(&[of_other_kind], &old, |_| false).is_none());
    }

    #[test]
    fn a_younger_entry_that_is_not_new_needs_the_name_and_a_wider_filter() {
        let old = QueueName::new("http", "app", "a/+");
        let succeeds = |(name, filter)| {
            let name = QueueName::new("http", name, filter);
            let entry = Entry { name, declaration: None, work: None, declared_for: None, is_new: Some(false) };
            choose(&[entry], &old, |_| true).is_some()
        };
        assert_eq!([("app", "a/#"), ("app", "a/b"), ("copy", "a/+")].map(succeeds), [true, false, false]);
    }
}
