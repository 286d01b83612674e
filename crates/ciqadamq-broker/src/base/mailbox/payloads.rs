//! Counts each large payload once, however many connections write it, and knows how many wait for it.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::Mutex;
use prometheus::IntGauge;

use crate::base::mailbox::Mailbox;
use crate::base::mailbox::passes::Pass;
use crate::base::message::PayloadKey;

pub(super) struct Payloads {
    receivers: Mutex<HashMap<PayloadKey, Receivers>>,
    /// The size of the payloads that are being written.
    bytes: AtomicUsize,
    /// The gauge of all buffers, which includes `bytes`.
    buffered: IntGauge,
}

/// The connections that need one payload.
#[derive(Clone, Copy, Default)]
pub(super) struct Receivers {
    pub(super) waiting: usize,
    pub(super) writing: usize,
    /// The size that is counted for the payload. It is 0 while no connection writes the payload.
    bytes: usize,
}

/// Counts a connection among those that wait for a payload, until it is dropped.
pub(super) struct Claim {
    payloads: Arc<Payloads>,
    pub(super) key: PayloadKey,
    /// The size of the payload's message.
    pub(super) message_bytes: u32,
    /// A claim gets at most one pass. If that expires, the connection needs a new claim.
    pub(super) pass: Option<Arc<Pass>>,
}

/// Counts a connection among those that write a payload, until it is dropped.
pub(super) struct Hold {
    payloads: Arc<Payloads>,
    key: PayloadKey,
    mailbox: Arc<Mailbox>,
    bytes: usize,
}

impl Payloads {
    pub(super) fn new(buffered: IntGauge) -> Arc<Self> {
        Arc::new(Self { receivers: Mutex::default(), bytes: AtomicUsize::new(0), buffered })
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(super) fn claim(self: &Arc<Self>, key: PayloadKey, message_bytes: u32) -> Claim {
        self.change(key, |receivers| receivers.waiting += 1);
        Claim { payloads: self.clone(), key, message_bytes, pass: None }
    }

    pub(super) fn hold(self: &Arc<Self>, key: PayloadKey, bytes: usize, mailbox: &Arc<Mailbox>) -> Hold {
        self.change(key, |receivers| {
            receivers.writing += 1;
            receivers.bytes = bytes;
        });
        mailbox.shared_bytes.fetch_add(bytes, Ordering::Relaxed);
        Hold { payloads: self.clone(), key, mailbox: mailbox.clone(), bytes }
    }

    fn change(&self, key: PayloadKey, change: impl FnOnce(&mut Receivers)) {
        let mut all = self.receivers.lock();
        let receivers = all.entry(key).or_default();
        let before = receivers.bytes;
        change(receivers);
        if receivers.writing == 0 {
            receivers.bytes = 0;
        }
        self.bytes.fetch_add(receivers.bytes.wrapping_sub(before), Ordering::Relaxed);
        self.buffered.add(receivers.bytes as i64 - before as i64);
        if receivers.waiting + receivers.writing == 0 {
            all.remove(&key);
        }
    }
}

impl Claim {
    pub(super) fn has_expired(&self) -> bool {
        self.pass.as_ref().is_some_and(|pass| !pass.is_valid(Instant::now()))
    }

    pub(super) fn receivers(&self) -> Receivers {
        self.payloads.receivers.lock().get(&self.key).copied().unwrap_or_default()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.payloads.change(self.key, |receivers| receivers.waiting -= 1);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.mailbox.shared_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
        self.payloads.change(self.key, |receivers| receivers.writing -= 1);
    }
}
