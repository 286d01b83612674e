//! The bridge queues that this node's configuration has.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use ciqadamq_core::filter_contains;
use ciqadamq_session_state::{GroupDeclaration, Millis, SessionId, State};
use parking_lot::Mutex;

use super::name::QueueName;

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
    /// The session for which this node has declared the group, and when that was created. Each node declares only once for a
    /// session, so that nodes with different files do not take turns.
    pub(super) declared_for: Option<(SessionId, Millis)>,
    /// Whether the group was missing when this node first looked. `None` until then.
    is_new: Option<bool>,
}

impl Roster {
    /// The queues as [`QueueName::as_str`] names them.
    pub(crate) fn names(&self) -> Vec<String> {
        self.0.lock().keys().map(|name| name.as_str().into()).collect()
    }

    pub(super) fn insert(&self, name: QueueName, limits: Option<QueueLimits>) {
        let declaration = limits.map(|limits| {
            let mut declaration = GroupDeclaration::default();
            declaration.is_durable = limits.is_durable;
            declaration.messages_max = limits.messages_max;
            declaration
        });
        self.0.lock().insert(name.clone(), Entry { name, declaration, declared_for: None, is_new: None });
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
        if let Some(entry) = entries.get_mut(&declared.name).filter(|entry| entry.declaration == declared.declaration) {
            entry.declared_for = Some(session);
        }
    }
}

/// The entry that an edit has made of a queue that is no longer configured.
///
/// It is new, and has kept the name with a wider filter, or else the filter. If several fit, none is chosen, because
/// the messages could go to the wrong place.
pub(super) fn successor<'a>(entries: &'a [Entry], old: &QueueName) -> Option<&'a Entry> {
    let old = &old.group;
    let new = || entries.iter().filter(|entry| entry.is_new == Some(true));
    let has_wider_filter =
        |entry: &&Entry| entry.name.group.share == old.share && filter_contains(&entry.name.group.filter, &old.filter);
    let mut fitting: Vec<_> = new().filter(has_wider_filter).collect();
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
                Entry { name, declaration: None, declared_for: None, is_new: Some(*is_new) }
            };
            let entries: Vec<_> = queues.iter().map(entry).collect();
            successor(&entries, &old).map(|entry| entry.name.as_str().to_owned()).unwrap_or_default()
        };
        assert_eq!(successor_among(&[("out", "a/#", true), ("out", "#", false)]), "kafka+out/a/#");
        assert_eq!(successor_among(&[("out", "a/b", true), ("copy", "a/+", true)]), "kafka+copy/a/+");
        assert_eq!(successor_among(&[("renamed", "a/+", true)]), "kafka+renamed/a/+");
        assert_eq!(successor_among(&[("out", "a/#", true), ("out", "#", true)]), "");
        assert_eq!(successor_among(&[("out", "a/b", true), ("out", "+/b", true)]), "");
        assert_eq!(successor_among(&[("out", "b/+", true), ("renamed", "a/#", true)]), "");
    }
}
