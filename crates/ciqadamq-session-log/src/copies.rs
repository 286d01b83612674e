//! Holds entries back while they would enlarge a copy of the state that the memory has no room for.
//!
//! A copy shares the state, and each session that an entry changes then exists twice. A few messages for large rooms
//! change thousands of sessions, so the proposals that were accepted before the memory alarm could exceed the limit.
//! A waiting node serves nobody, so entries wait only once a quarter of the free memory has gone since the copy was taken.

use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

/// Entries wait only this long for each copy, so that a disk that hangs does not stop the node.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);
/// After a longer wait, the watchdog would blame the leader, and the node would report a lost quorum.
pub(crate) const CLUSTER_WAIT_MAX: Duration = Duration::from_secs(3);

/// The copies of the state that are being encoded.
#[derive(Default)]
pub(crate) struct Copies {
    inner: Mutex<Inner>,
    changed: Condvar,
}

/// Counts as a copy until it is dropped.
pub(crate) struct Encoding<'a>(&'a Copies);

#[derive(Default)]
struct Inner {
    count: usize,
    /// When the wait for the newest copy ends. `None` until an entry has had to wait for it.
    deadline: Option<Instant>,
    /// `None` unless the memory is short.
    wait_max: Option<Duration>,
    free_bytes: u64,
    /// The free memory when the oldest copy was taken.
    free_bytes_before: u64,
}

impl Copies {
    /// Do not wait for the replica's position afterwards, because the entries that hold it may wait for this copy.
    pub(crate) fn begin_encoding(&self) -> Encoding<'_> {
        let mut inner = self.inner.lock();
        if inner.count == 0 {
            inner.free_bytes_before = inner.free_bytes;
        }
        inner.count += 1;
        inner.deadline = None;
        Encoding(self)
    }

    pub(crate) fn note_free_memory(&self, free_bytes: u64, wait_max: Option<Duration>) {
        let mut inner = self.inner.lock();
        (inner.free_bytes, inner.wait_max) = (free_bytes, wait_max);
        self.changed.notify_all();
    }

    /// Whether [`Self::wait_for_room`] would block now.
    pub(crate) fn must_wait(&self) -> bool {
        self.inner.lock().wait_until().is_some()
    }

    /// Blocks until the next entry may be applied.
    pub(crate) fn wait_for_room(&self) {
        let mut inner = self.inner.lock();
        while let Some(deadline) = inner.wait_until() {
            self.changed.wait_until(&mut inner, deadline);
        }
    }
}

impl Drop for Encoding<'_> {
    fn drop(&mut self) {
        self.0.inner.lock().count -= 1;
        self.0.changed.notify_all();
    }
}

impl Inner {
    fn wait_until(&mut self) -> Option<Instant> {
        let has_grown = self.count > 0 && self.free_bytes < self.free_bytes_before / 4 * 3;
        let wait_max = self.wait_max.filter(|_| has_grown)?;
        let now = Instant::now();
        let deadline = *self.deadline.get_or_insert(now + wait_max);
        (now < deadline).then_some(deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    fn with_100_bytes_free() -> Copies {
        let copies = Copies::default();
        copies.note_free_memory(100, None);
        copies
    }

    #[test]
    fn a_node_that_stays_near_its_limit_holds_nothing_back() {
        let copies = with_100_bytes_free();
        let _copy = copies.begin_encoding();
        let waits = [100, 75, 74].map(|free_bytes| {
            copies.note_free_memory(free_bytes, Some(WAIT_MAX));
            copies.must_wait()
        });
        assert_eq!(waits, [false, false, true]);
    }

    #[test]
    fn entries_wait_only_for_a_recent_copy_while_memory_is_short() {
        let copies = with_100_bytes_free();
        let [first, second] = [(); 2].map(|()| copies.begin_encoding());
        copies.note_free_memory(10, None);
        assert!(!copies.must_wait());
        copies.note_free_memory(10, Some(WAIT_MAX));
        drop(first);
        assert!(copies.must_wait());
        drop(second);
        assert!(!copies.must_wait());

        let _hanging = copies.begin_encoding();
        copies.note_free_memory(1, Some(WAIT_MAX));
        assert!(copies.must_wait());
        copies.inner.lock().deadline = Some(Instant::now());
        assert!(!copies.must_wait());
    }

    #[test]
    fn the_time_of_a_slow_copy_counts_only_from_the_first_shortage() {
        let copies = with_100_bytes_free();
        let _slow = copies.begin_encoding();
        assert!(!copies.must_wait());
        thread::sleep(Duration::from_millis(1));
        let short_from = Instant::now();
        let deadlines = [true, false, true].map(|is_short| {
            copies.note_free_memory(10, is_short.then_some(WAIT_MAX));
            copies.inner.lock().wait_until()
        });
        assert!(deadlines[0] >= Some(short_from + WAIT_MAX));
        assert_eq!(deadlines[1..], [None, deadlines[0]]);
    }

    #[test]
    fn the_end_of_a_copy_wakes_the_entry_before_the_deadline() {
        let copies = with_100_bytes_free();
        let encoding = copies.begin_encoding();
        copies.note_free_memory(10, Some(WAIT_MAX));
        let deadline = copies.inner.lock().wait_until().unwrap();
        thread::scope(|scope| {
            let entry = scope.spawn(|| {
                copies.wait_for_room();
                (copies.inner.lock().count, Instant::now() < deadline)
            });
            // A notification finds a thread once the entry waits.
            while copies.changed.notify_all() == 0 && !entry.is_finished() {
                thread::yield_now();
            }
            drop(encoding);
            assert_eq!(entry.join().unwrap(), (0, true));
        });
    }
}
