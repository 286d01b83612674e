//! The connections that wait for a change in the node's memory.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::base::mailbox::Mailbox;

/// A connection that is added too late for one signal gets that of the next measurement.
#[derive(Default)]
pub(super) struct Waiters(Mutex<HashMap<usize, Weak<Mailbox>>>);

impl Waiters {
    /// Returns `must_wait`.
    pub(super) fn add_if(&self, must_wait: bool, mailbox: &Arc<Mailbox>) -> bool {
        if must_wait {
            self.0.lock().entry(Arc::as_ptr(mailbox).addr()).or_insert_with(|| Arc::downgrade(mailbox));
        }
        must_wait
    }

    pub(super) fn remove(&self, mailbox: &Arc<Mailbox>) {
        self.0.lock().remove(&Arc::as_ptr(mailbox).addr());
    }

    /// Removes and signals all connections, in a random order so that none is always last. Returns whether there were any.
    pub(super) fn signal_all(&self) -> bool {
        let waiting = std::mem::take(&mut *self.0.lock());
        waiting.values().filter_map(Weak::upgrade).for_each(|mailbox| mailbox.signal());
        !waiting.is_empty()
    }
}
