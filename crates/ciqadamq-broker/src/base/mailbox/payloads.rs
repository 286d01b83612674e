//! Counts each large payload in memory once, however many connections write it.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use ciqadamq_session_log::Bookmark;
use parking_lot::Mutex;
use prometheus::IntGauge;

use crate::base::mailbox::{Mailbox, State};

pub(crate) struct Payloads {
    /// By the payload's address.
    held: Mutex<HashMap<usize, Held>>,
    /// The size of the payloads that are being written.
    bytes: AtomicUsize,
    /// The part of `bytes` that the store does not have.
    unstored_bytes: AtomicUsize,
    /// The gauge of all buffers, which includes `bytes`.
    buffered: IntGauge,
}

struct Held {
    receivers: usize,
    bytes: usize,
    unstored_bytes: usize,
}

/// The last large payload that a connection has begun to write from memory.
pub(super) struct Writing {
    address: usize,
    /// It leads nowhere unless a store without a disk has the payload.
    bookmark: Weak<Bookmark>,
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
        Arc::new(Self {
            held: Mutex::default(),
            bytes: AtomicUsize::new(0),
            unstored_bytes: AtomicUsize::new(0),
            buffered,
        })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The size of the payloads that only their receivers keep in memory.
    pub(crate) fn unstored_bytes(&self) -> usize {
        self.unstored_bytes.load(Ordering::Relaxed)
    }

    /// Counts a payload that a connection is about to write. A stored one has a `bookmark`.
    pub(crate) fn hold(
        self: &Arc<Self>,
        mailbox: &Arc<Mailbox>,
        payload: &[u8],
        bookmark: Option<&Arc<Bookmark>>,
    ) -> Hold {
        let (address, bytes) = (payload.as_ptr().addr(), payload.len());
        // This comes first, so that the shedding never sees a new payload with the time of an earlier one.
        mailbox.with(|state| {
            state.progress.note_filled(Instant::now());
            state.writing = Some(Writing { address, bookmark: bookmark.map(Arc::downgrade).unwrap_or_default() });
        });
        let first = || {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
            self.buffered.add(bytes as i64);
            let unstored_bytes = if bookmark.is_none() { bytes } else { 0 };
            self.unstored_bytes.fetch_add(unstored_bytes, Ordering::Relaxed);
            Held { receivers: 0, bytes, unstored_bytes }
        };
        self.held.lock().entry(address).or_insert_with(first).receivers += 1;
        mailbox.shared_bytes.fetch_add(bytes, Ordering::Relaxed);
        Hold { payloads: self.clone(), address, mailbox: mailbox.clone(), bytes }
    }

    /// The size of the payloads that only their receivers keep in memory, divided among those.
    pub(crate) fn unstored_share(&self, mailbox: &Mailbox, state: &State) -> usize {
        let is_unstored = |writing: &&Writing| writing.bookmark.upgrade().is_none_or(|bookmark| bookmark.is_released());
        let unstored = state.writing.as_ref().filter(is_unstored);
        let receivers = unstored.and_then(|writing| Some(self.held.lock().get(&writing.address)?.receivers));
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
            self.payloads.unstored_bytes.fetch_sub(held.unstored_bytes, Ordering::Relaxed);
            self.payloads.buffered.sub(held.bytes as i64);
            all.remove(&self.address);
        }
    }
}
