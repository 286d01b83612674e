//! Counts each large payload in memory once, however many connections write it.

use std::collections::HashMap;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use prometheus::IntGauge;

use crate::base::mailbox::{Mailbox, State};

pub(crate) struct Payloads {
    /// By the payload's address.
    held: Mutex<HashMap<usize, Held>>,
    /// The size of the payloads that are being written.
    bytes: AtomicUsize,
    /// The gauge of all buffers, which includes `bytes`.
    buffered: IntGauge,
}

struct Held {
    receivers: usize,
    bytes: usize,
}

/// What keeps a payload in memory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keeper {
    /// Only its receivers do.
    Receivers,
    /// A store without a disk does, at least until the receivers are done.
    Store,
}

/// Counts a connection among those that write a payload, until it is dropped.
pub(crate) struct Hold {
    payloads: Arc<Payloads>,
    address: usize,
    mailbox: Arc<Mailbox>,
    bytes: usize,
}

impl Payloads {
    pub(super) fn new(buffered: IntGauge) -> Arc<Self> {
        Arc::new(Self { held: Mutex::default(), bytes: AtomicUsize::new(0), buffered })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Counts a payload that a connection is about to write.
    pub(crate) fn hold(self: &Arc<Self>, mailbox: &Arc<Mailbox>, payload: &[u8], keeper: Keeper) -> Hold {
        let (address, bytes) = (payload.as_ptr().addr(), payload.len());
        // This comes first, so that the shedding never sees a new payload with the time of an earlier one.
        mailbox.with(|state| {
            state.progress.note_filled(Instant::now());
            state.unstored_payload = NonZeroUsize::new(address).filter(|_| keeper == Keeper::Receivers);
        });
        let first = || {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.buffered.add(bytes as i64);
            Held { receivers: 0, bytes }
        };
        self.held.lock().entry(address).or_insert_with(first).receivers += 1;
        mailbox.shared_bytes.fetch_add(bytes, Ordering::Relaxed);
        Hold { payloads: self.clone(), address, mailbox: mailbox.clone(), bytes }
    }

    /// The size of the unstored payloads that a connection is writing, divided among their receivers.
    pub(crate) fn unstored_share(&self, mailbox: &Mailbox, state: &State) -> usize {
        let receivers =
            state.unstored_payload.and_then(|address| Some(self.held.lock().get(&address.get())?.receivers));
        receivers.map_or(0, |receivers| mailbox.shared_bytes() / receivers)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.mailbox.shared_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        let mut all = self.payloads.held.lock();
        let Some(held) = all.get_mut(&self.address) else { return };
        held.receivers -= 1;
        if held.receivers == 0 {
            self.payloads.bytes.fetch_sub(held.bytes, Ordering::Relaxed);
            self.payloads.buffered.sub(held.bytes as i64);
            all.remove(&self.address);
        }
    }
}
