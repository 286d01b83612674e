//! Judges the apps by their own files.
//!
//! A letter is due when its `send` has resolved. It must then reach the storage of each device of its recipients and
//! of its sender. A copy from the history would hide a loss, so it counts only for a letter that is older than a purge,
//! a new session after a tab's reload or a move to another cell, or the nodes' return on old copies of their disks.
//! That return excuses the letters which were acknowledged after the copy, unless the backend has stored them.
//!
//! The rules for the client's [`calls`] and the stored [`texts`] have their own files.

mod calls;
mod device;
mod letters;
mod tail;
mod texts;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use ciqadamq_tests::happens_within;
use serde_json::Value;

use self::device::Device;
use self::letters::Letters;
use super::app::Form;
use super::relay::Direction;
use crate::violations::{Kind, Violations};

/// A run must have each of these, or it would prove less than it says.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    Kill,
    KillInBacklog,
    KillWithFullOutbox,
    KillInReloadOfHistory,
    Reload,
    ReloadWithNewSession,
    Pause,
    Freeze,
    FailingHandler,
    Cut(Direction),
    ChangedNetwork,
    /// A purge has lost letters, and the history has brought them back.
    Gap,
    /// The client has lost its connection to one of its own earlier attempts.
    LateConnect,
}

const FAULTS: [Fault; 14] = [
    Fault::Kill,
    Fault::KillInBacklog,
    Fault::KillWithFullOutbox,
    Fault::KillInReloadOfHistory,
    Fault::Reload,
    Fault::ReloadWithNewSession,
    Fault::Pause,
    Fault::Freeze,
    Fault::FailingHandler,
    Fault::Cut(Direction::ToNode),
    Fault::Cut(Direction::ToDevice),
    Fault::ChangedNetwork,
    Fault::Gap,
    Fault::LateConnect,
];

pub struct Ledger {
    violations: Arc<Violations>,
    books: Mutex<Books>,
}

struct Books {
    /// By name.
    devices: BTreeMap<String, Device>,
    common: Common,
}

/// The part of the books that the files of all devices add to.
struct Common {
    letters: Letters,
    faults: BTreeMap<Fault, usize>,
    violations: Arc<Violations>,
}

impl Ledger {
    pub fn new(violations: Arc<Violations>) -> Self {
        let common = Common { letters: Letters::default(), faults: BTreeMap::new(), violations: violations.clone() };
        Self { violations, books: Mutex::new(Books { devices: BTreeMap::new(), common }) }
    }

    pub fn enrol(&self, name: &str, userid: &str, form: Form, dir: &Path) {
        self.books().devices.insert(name.into(), Device::new(name, userid, form, dir));
    }

    /// Returns the body of a new letter, whose text is longer by `padding` bytes.
    pub fn write(&self, sender: &str, to: Vec<String>, padding: usize) -> Value {
        self.books().common.letters.write(sender, to, padding)
    }

    /// Announces that a phone has lost its queue. It must reload the history, which counts for the letters so far.
    pub fn expect_gap(&self, name: &str) {
        let books = &mut *self.read();
        books.devices.get_mut(name).unwrap().calls.expect_gap(books.common.letters.len());
    }

    /// Announces that a phone moves to another cell. The history counts for the letters before its new session.
    pub fn expect_new_session(&self, name: &str) {
        self.read().devices.get_mut(name).unwrap().calls.expect_new_session();
    }

    /// The number of a sender's letters, and the longest time from the writing of one to a handler's first call for it.
    pub fn longest_wait_of(&self, sender: &str) -> (usize, Duration) {
        let books = self.read();
        let own = books.common.letters.due().filter(|entry| entry.letter.sender == sender);
        let waits: Vec<_> = own.map(|entry| entry.longest_wait).collect();
        (waits.len(), waits.into_iter().max().unwrap_or_default())
    }

    /// The numbers of the letters that the nodes have acknowledged.
    pub fn acknowledged(&self) -> BTreeSet<usize> {
        self.read().common.letters.acknowledged()
    }

    /// Announces that the nodes return on copies which have only these letters. Every device must reload the history.
    pub fn begin_rewind(&self, in_copies: &BTreeSet<usize>) {
        let Books { devices, common } = &mut *self.read();
        common.letters.forget_except(in_copies);
        for device in devices.values_mut() {
            device.calls.expect_rewind(common.letters.len());
            device.texts.handled.restart_order();
        }
    }

    /// From now on, a further `onGap` is a violation again.
    pub fn end_rewind(&self) {
        self.read().devices.values_mut().for_each(|device| device.calls.is_rewound = false);
    }

    /// Makes these texts of the backend's database due, whatever their senders have learnt.
    pub fn require(&self, stored: &[String]) {
        let letters = &mut self.read().common.letters;
        for text in stored {
            // An invalid message is no letter.
            if let Some(entry) = letters.find(text) {
                entry.is_stored = true;
            }
        }
    }

    /// The number of letters that were acknowledged, and need not arrive.
    pub fn excused(&self) -> usize {
        self.read().common.letters.excused().count()
    }

    pub fn count(&self, fault: Fault) {
        self.books().common.count(fault);
    }

    pub fn count_of(&self, fault: Fault) -> usize {
        self.read().common.faults.get(&fault).copied().unwrap_or_default()
    }

    /// The number of different letters that the handlers have stored.
    pub fn deliveries(&self) -> usize {
        self.read().devices.values().map(|device| device.texts.handled.len()).sum()
    }

    /// The number of letters that are due, and not in the device's storage.
    pub fn missing(&self, name: &str) -> usize {
        let books = self.read();
        books.devices[name].missing(&books.common.letters).len()
    }

    /// The number of letters that only the history has brought.
    pub fn recovered(&self, name: &str) -> usize {
        self.read().devices[name].recovered()
    }

    pub fn outbox_len(&self, name: &str) -> usize {
        self.read().devices[name].outbox.len()
    }

    pub fn is_reloading_history(&self, name: &str) -> bool {
        self.read().devices[name].calls.is_reloading_history()
    }

    /// Waits until each device has confirmed its orders.
    pub fn await_confirmation(&self, number: u64) {
        self.violations.expect(Kind::Stuck, || {
            let books = self.read();
            let late = books.devices.iter().find(|(_, device)| device.calls.confirmed < number);
            late.map_or(Ok(()), |(name, _)| Err(format!("{name} has not finished a call")))
        });
    }

    /// Waits until the device has the state `connected`.
    pub fn await_connection(&self, name: &str) {
        self.violations.expect(Kind::Stuck, || self.read().devices[name].calls.check_connected());
    }

    /// Waits until each device that is not paused has sent and got all its letters. Each failure is a violation, once.
    pub fn balance(&self) {
        happens_within(self.violations.patience(), || {
            let books = self.read();
            let mut awake = books.devices.values().filter(|device| !device.calls.is_paused());
            awake.all(|device| device.is_balanced(&books.common.letters))
        });
        let Books { devices, common } = &mut *self.books();
        for device in devices.values_mut().filter(|device| !device.calls.is_paused()) {
            device.write_off(common);
        }
    }

    pub fn expect_all_faults(&self) {
        for fault in FAULTS.into_iter().filter(|fault| self.count_of(*fault) == 0) {
            self.violations.add(Kind::Stuck, format!("the run has had no {fault:?}"));
        }
    }

    pub fn summary(&self) -> String {
        let Books { devices, common } = &*self.read();
        let sum = |count: fn(&Device) -> usize| devices.values().map(count).sum::<usize>();
        format!(
            "{} letters, {} of them due and {} excused, {} copies from handlers, {} from the history, {} repeats\nfaults: {:?}",
            common.letters.len(),
            common.letters.due().count(),
            common.letters.excused().count(),
            sum(|device| device.texts.handled.len()),
            sum(Device::recovered),
            sum(|device| device.texts.repeats),
            common.faults,
        )
    }

    /// The books, with all that the devices have written so far.
    fn read(&self) -> MutexGuard<'_, Books> {
        let mut books = self.books();
        let Books { devices, common } = &mut *books;
        devices.values_mut().for_each(|device| device.read(common));
        books
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap()
    }
}

impl Common {
    fn count(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
    }
}
