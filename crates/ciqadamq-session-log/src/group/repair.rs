//! Finds damaged payloads, and replaces each by another node's copy.
//!
//! An I/O error proves no damage. Such a payload is replaced too if a copy arrives, but it is never given up.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use ciqadamq_consensus::runtime::{blocking, sleep_to_tick};
use ciqadamq_core::{Condition, PeerError};
use ciqadamq_session_state::{Blob, PayloadId};
use tokio::time::{Instant, sleep};

use super::fetch::fetch;
use super::{DAMAGE, Group, TICK};
use crate::error::is_damage;
use crate::protocol::{History, Link};
use crate::store::payloads::Readers;
use crate::store::{SEGMENT_BYTES, Store};

/// The pause after an attempt that has left payloads missing.
const RETRY_EVERY: Duration = Duration::from_secs(1);
const SCRUB_BYTES_PER_MILLI: u64 = 4 << 10;

/// One attempt to fetch all missing payloads.
struct Attempt {
    store: Arc<Store>,
    /// The generation of the replica to which the identifiers belong.
    generation: u64,
    missing: Vec<PayloadId>,
    /// The payloads whose reads fail with I/O errors, in ascending order.
    failing: Vec<PayloadId>,
}

impl Group {
    /// Verifies the payload files. Files that were opened by their table of contents come first, at full speed. All
    /// files are then verified periodically, at a limited rate.
    pub(super) async fn scrub(self: Arc<Self>) {
        loop {
            sleep_to_tick(TICK).await;
            let next = self.replica.payloads.read().next_to_scrub(self.config.scrub_every);
            let Some(segment) = next else { continue };
            let paced_bytes = segment.verified_at().map_or(0, |_| segment.record_bytes());
            let has_copies = self.config.is_clustered && !self.has_only_copy();
            if let Err(error) = blocking(move || segment.scrub(has_copies)).await {
                tracing::error!(%error, "a payload file could not be verified; check the disk");
                self.counters.damage.inc_by(is_damage(&error).into());
            }
            sleep(Duration::from_millis(paced_bytes / SCRUB_BYTES_PER_MILLI)).await;
        }
    }

    pub(super) async fn repair_payloads(self: Arc<Self>) {
        let mut known = BTreeSet::new();
        let mut retry_at = Instant::now();
        loop {
            sleep_to_tick(TICK).await;
            let store = self.store();
            let readers = store.faults.unreadable.take();
            let missing = self.replica.payloads.read().missing().len();
            let is_due = missing != known.len() || (missing > 0 && Instant::now() >= retry_at);
            if readers.is_empty() && !is_due {
                continue;
            }
            if let Err(error) = self.repair_once(store, readers, &mut known).await {
                tracing::debug!(%error, "damaged messages were not repaired");
            }
            retry_at = Instant::now() + RETRY_EVERY;
        }
    }

    /// Makes one attempt to repair the payloads. `known` has the missing payloads that are already counted.
    async fn repair_once(
        self: &Arc<Self>,
        store: Arc<Store>,
        readers: Readers,
        known: &mut BTreeSet<PayloadId>,
    ) -> io::Result<()> {
        let group = self.clone();
        let reported: Vec<_> = readers.keys().copied().collect();
        let attempt = Arc::new(blocking(move || group.confirm_damage(store, &reported)).await?);
        let earlier = std::mem::replace(known, attempt.missing.iter().copied().collect());
        self.report_found(known.difference(&earlier).count());
        if !earlier.is_subset(known) {
            // Some damaged payloads have been repaired, dropped or delivered. Without a checkpoint, the next start
            // would find their damage again.
            self.needs_checkpoint.store(true, SeqCst);
        }
        self.fetch_missing(&attempt, known).await?;
        let group = self.clone();
        blocking(move || group.serve_readers(&attempt, readers)).await
    }

    /// Reads the reported payloads again, and marks those as missing that are damaged. Blocks for the disk.
    fn confirm_damage(&self, store: Arc<Store>, reported: &[PayloadId]) -> io::Result<Attempt> {
        let replica = &self.replica;
        let generation = replica.generation.load(SeqCst);
        let mut attempt = Attempt { store, generation, missing: Vec::new(), failing: Vec::new() };
        let mut damaged = Vec::new();
        for id in reported {
            match self.read_payload(*id) {
                Some(Err(error)) if is_damage(&error) => damaged.push(id),
                Some(Err(error)) => {
                    self.report_read_error(&error);
                    attempt.failing.push(*id);
                }
                Some(Ok(_)) | None => {}
            }
        }

        let _position = replica.position.lock();
        self.check_replica(&attempt)?;
        let mut payloads = replica.payloads.write();
        damaged.into_iter().for_each(|id| payloads.mark_missing(*id, &attempt.store.faults));
        attempt.missing = payloads.missing().collect();
        drop(payloads);
        Ok(attempt)
    }

    /// Asks one member after the other. A payload is lost only if every member has said that it has no copy.
    async fn fetch_missing(
        self: &Arc<Self>,
        attempt: &Arc<Attempt>,
        known: &mut BTreeSet<PayloadId>,
    ) -> io::Result<()> {
        let (members, me) = (self.members(), self.config.node);
        let directory = self.directory_voters();
        let knows_directory = !self.config.is_clustered || directory.contains(&me);
        let mut have_all_responded =
            knows_directory && directory.iter().chain([&me]).all(|node| members.get_node(node).is_some());
        let mut wanted = known.iter().chain(&attempt.failing).copied().collect();
        for (node, member) in members.nodes().filter(|(node, _)| **node != me) {
            let asked = self.fetch_from(&self.link(*node, member.incarnation), attempt, &mut wanted).await;
            if let Err(error) = asked {
                tracing::debug!(node, %error, "a node did not supply copies of damaged messages");
                have_all_responded = false;
            }
        }
        known.retain(|id| wanted.contains(id));
        self.check_replica(attempt)?;
        *attempt.store.faults.lost.lock() = known.iter().copied().filter(|_| have_all_responded).collect();
        Ok(())
    }

    /// Removes the payloads from `missing` that this member supplies.
    async fn fetch_from(
        self: &Arc<Self>,
        link: &Link,
        attempt: &Arc<Attempt>,
        missing: &mut BTreeSet<PayloadId>,
    ) -> Result<(), PeerError> {
        let unavailable = |reason: &str| PeerError::Unavailable(reason.into());
        let wanted: Vec<_> = missing.iter().copied().collect();
        let mut unasked = &wanted[..];
        while !unasked.is_empty() {
            if attempt.store.disk.is_some() && self.replica.payloads.read().repaired_bytes() >= SEGMENT_BYTES {
                return Err(unavailable("earlier copies are still being written"));
            }
            // A member confirms only a recent history, and the previous call may have taken seconds.
            let (group, current) = (self.clone(), attempt.clone());
            let history = blocking(move || group.current_history(&current)).await;
            let history = history.map_err(|error| unavailable(&error.to_string()))?;
            let (covered, copies) = fetch(link, history, unasked).await?;
            unasked = &unasked[covered..];
            let ids: Vec<_> = copies.iter().map(|(id, _)| *id).collect();
            let (group, attempt) = (self.clone(), attempt.clone());
            let repaired = blocking(move || group.take_copies(&attempt, copies)).await;
            self.report_repaired(link, repaired.map_err(|error| unavailable(&error.to_string()))?);
            for id in &ids {
                missing.remove(id);
            }
        }
        Ok(())
    }

    /// The history to name in a fetch. Blocks while entries are applied.
    fn current_history(&self, attempt: &Attempt) -> io::Result<History> {
        let position = self.replica.position.lock();
        self.check_replica(attempt)?;
        self.history(&position).ok_or_else(|| io::Error::other("this node has applied no entry"))
    }

    /// Stores copies from another node in memory. Returns the numbers of missing and of failing payloads that were
    /// still live. A checkpoint writes them later.
    fn take_copies(&self, attempt: &Attempt, copies: Vec<(PayloadId, Blob)>) -> io::Result<(usize, usize)> {
        let _position = self.replica.position.lock();
        self.check_replica(attempt)?;
        let mut payloads = self.replica.payloads.write();
        let (mut repaired, mut replaced) = (0, 0);
        for (id, content) in copies {
            if attempt.failing.binary_search(&id).is_ok() {
                replaced += usize::from(payloads.replace(id, content, &attempt.store.faults));
            } else {
                repaired += usize::from(payloads.repair(id, content));
            }
        }
        self.needs_checkpoint.fetch_or(repaired + replaced > 0, SeqCst);
        Ok((repaired, replaced))
    }

    /// Sends each waiting reader its payload. A reader whose payload is still unreadable gets an error. Blocks for the
    /// disk.
    fn serve_readers(&self, attempt: &Attempt, readers: Readers) -> io::Result<()> {
        for (id, readers) in readers.into_iter().filter(|(_, readers)| !readers.is_empty()) {
            let Some(Ok(content)) = self.read_payload(id) else { continue };
            self.check_replica(attempt)?;
            for reader in readers {
                // The reader may have given up.
                drop(reader.send(content.clone()));
            }
        }
        Ok(())
    }

    /// Returns `None` if the payload is not live.
    fn read_payload(&self, id: PayloadId) -> Option<io::Result<Blob>> {
        let payload = self.replica.payloads.read().get(id)?;
        Some(payload.read())
    }

    /// Fails if the identifiers of an attempt may now name other content.
    fn check_replica(&self, attempt: &Attempt) -> io::Result<()> {
        let is_same =
            self.replica.generation.load(SeqCst) == attempt.generation && Arc::ptr_eq(&attempt.store, &self.store());
        if is_same { Ok(()) } else { Err(io::Error::other("the replica was replaced")) }
    }

    fn report_found(&self, messages: usize) {
        if messages > 0 {
            tracing::error!(messages, "stored messages are damaged or missing; check the disk");
            self.counters.damage.inc();
            self.counters.damaged.inc_by(messages as u64);
            self.report_repairs();
        }
    }

    fn report_read_error(&self, error: &io::Error) {
        if let Some(suppressed) = self.read_errors.spend() {
            tracing::error!(%error, suppressed, "a stored message cannot be read, and is kept; check the disk");
        }
    }

    fn report_repaired(&self, link: &Link, (messages, replaced): (usize, usize)) {
        if replaced > 0 {
            tracing::warn!(messages = replaced, node = link.to.0, "unreadable messages were copied from another node");
        }
        if messages > 0 {
            tracing::warn!(messages, node = link.to.0, "damaged messages were repaired from another node");
            self.counters.repaired.inc_by(messages as u64);
            self.report_repairs();
        }
    }

    /// Updates the health condition from the counters.
    pub(super) fn report_repairs(&self) {
        let counters = &self.counters;
        let mut text = format!("{} damaged messages were found", counters.damaged.get());
        for (count, outcome) in [(counters.repaired.get(), "repaired"), (counters.unreadable.get(), "dropped")] {
            if count > 0 {
                text += &format!(", {count} {outcome}");
            }
        }
        self.health.set(DAMAGE, Condition::Degraded(text));
    }
}
