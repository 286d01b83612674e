//! The letters of one device, and the signs that tell it of a loss.
//!
//! A missing Session Present reveals the loss of every earlier letter. A dropped event reports only the first loss since
//! the device last connected or disconnected. It therefore reveals the loss of a letter unless the device has connected
//! between the event and that letter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Instant;

#[derive(Default)]
pub struct Device {
    /// The letters that have not arrived, each with the time at which the backend began to publish it.
    expected: BTreeMap<usize, Instant>,
    received: BTreeSet<usize>,
    /// The broker has taken each login at some time within its range.
    logins: Vec<Range<Instant>>,
    last_new_session: Option<Instant>,
    last_dropped_event: Option<Instant>,
}

impl Device {
    pub fn expect(&mut self, id: usize, published: Instant) {
        if !self.has_received(id) {
            self.expected.insert(id, published);
        }
    }

    pub fn receive(&mut self, id: usize) {
        self.expected.remove(&id);
        self.received.insert(id);
    }

    pub fn has_received(&self, id: usize) -> bool {
        self.received.contains(&id)
    }

    pub fn write_off(&mut self, id: usize) {
        self.expected.remove(&id);
    }

    pub fn connect(&mut self, began: Instant, is_session_present: bool) {
        let now = Instant::now();
        self.logins.push(began..now);
        if !is_session_present {
            self.last_new_session = Some(now);
        }
    }

    pub fn note_dropped_event(&mut self) {
        self.last_dropped_event = Some(Instant::now());
    }

    /// The letters below `end` that have not arrived, and whose loss nothing has revealed.
    pub fn missing(&self, end: usize) -> impl Iterator<Item = usize> {
        self.expected.range(..end).filter(|(_, published)| !self.is_revealed(**published)).map(|(id, _)| *id)
    }

    pub fn received_count(&self) -> usize {
        self.received.len()
    }

    pub fn revealed_count(&self) -> usize {
        self.expected.values().filter(|published| self.is_revealed(**published)).count()
    }

    fn is_revealed(&self, published: Instant) -> bool {
        let login = self.logins.iter().rfind(|login| login.end < published);
        let has_event = self.last_dropped_event > login.map(|login| login.start);
        has_event || self.last_new_session > Some(published)
    }
}

#[test]
fn a_sign_of_a_loss_excuses_no_letter_after_the_next_login() {
    let now = || {
        // Two readings of the clock can be equal.
        std::thread::sleep(std::time::Duration::from_millis(1));
        Instant::now()
    };
    let missing = |device: &Device| device.missing(usize::MAX).collect::<Vec<_>>();
    let mut device = Device::default();
    device.connect(now(), false);
    device.expect(1, now());
    assert_eq!(missing(&device), [1]);

    device.note_dropped_event();
    device.expect(2, now());
    device.connect(now(), true);
    device.expect(3, now());
    assert_eq!(missing(&device), [3]);

    device.connect(now(), false);
    device.expect(4, now());
    assert_eq!(missing(&device), [4]);
}
