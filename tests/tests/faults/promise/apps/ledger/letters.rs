//! The letters that the run has written, and what their senders have learnt of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::promise::letter::Letter;

/// By number.
#[derive(Default)]
pub struct Letters(Vec<Entry>);

pub struct Entry {
    pub letter: Letter,
    /// `send` has resolved. A kill can prevent that, and the letter may then arrive or not.
    pub is_resolved: bool,
    pub is_rejected: bool,
    /// The app has got the status `sent` or `refused`.
    pub is_settled: bool,
    /// The run has found it in the backend's database.
    pub is_stored: bool,
    /// The nodes acknowledged it after the copy of their disks on which they then returned.
    pub is_forgotten: bool,
    /// The time from its writing to its arrival at the last device so far.
    pub longest_wait: Duration,
    text: String,
    written_at_ms: u64,
}

/// The letters that have reached one point of a device.
#[derive(Default)]
pub struct Arrivals {
    numbers: BTreeSet<usize>,
    /// The highest number from each sender.
    latest: BTreeMap<String, usize>,
}

pub enum Arrival {
    InOrder,
    Repeated,
    /// It has come after the sender's letter with this number.
    After(usize),
}

impl Letters {
    pub fn write(&mut self, sender: &str, to: Vec<String>, padding: usize) -> Value {
        let letter = Letter { number: self.0.len(), sender: sender.into(), to, flaw: None };
        let text = format!("{letter}{}", " ".repeat(padding));
        let mut body = letter.body();
        body["text"] = text.as_str().into();
        let written_at_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
        let entry = Entry {
            letter,
            is_resolved: false,
            is_rejected: false,
            is_settled: false,
            is_stored: false,
            is_forgotten: false,
            longest_wait: Duration::ZERO,
            text,
            written_at_ms,
        };
        self.0.push(entry);
        body
    }

    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// The number of letters that the run had written at this time since 1970.
    pub fn len_at(&self, time_ms: u64) -> usize {
        self.0.partition_point(|entry| entry.written_at_ms <= time_ms)
    }

    /// The letter with exactly this text.
    pub fn find(&mut self, text: &str) -> Option<&mut Entry> {
        let number: usize = text.split(' ').next()?.parse().ok()?;
        self.0.get_mut(number).filter(|entry| entry.text == text)
    }

    pub fn due(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(|entry| entry.is_stored || (entry.is_resolved && !entry.is_forgotten))
    }

    /// The letters that only the nodes had when they returned on old copies of their disks.
    pub fn excused(&self) -> impl Iterator<Item = &Entry> {
        self.0.iter().filter(|entry| entry.is_forgotten && !entry.is_stored)
    }

    /// The numbers of the letters that the nodes have acknowledged.
    pub fn acknowledged(&self) -> BTreeSet<usize> {
        self.0.iter().filter(|entry| entry.is_settled).map(|entry| entry.letter.number).collect()
    }

    /// Marks all acknowledged letters except those in `kept`.
    pub fn forget_except(&mut self, kept: &BTreeSet<usize>) {
        let later = self.0.iter_mut().filter(|entry| entry.is_settled && !kept.contains(&entry.letter.number));
        later.for_each(|entry| entry.is_forgotten = true);
    }
}

impl Entry {
    /// Takes the time since 1970 at which a device has first got the letter.
    pub fn note_arrival(&mut self, time_ms: u64) {
        let wait = Duration::from_millis(time_ms.saturating_sub(self.written_at_ms));
        self.longest_wait = self.longest_wait.max(wait);
    }

    /// The topic on which a user gets the letter, if the user does. The example also gives the sender a copy.
    pub fn topic_of(&self, userid: &str) -> Option<String> {
        if self.letter.to.iter().any(|recipient| recipient == userid) {
            return Some(self.letter.topic_of(userid));
        }
        (self.letter.sender == userid).then(|| format!("chat/{userid}/sent"))
    }
}

impl Arrivals {
    pub fn add(&mut self, letter: &Letter) -> Arrival {
        if !self.numbers.insert(letter.number) {
            return Arrival::Repeated;
        }
        let latest = self.latest.entry(letter.sender.clone()).or_default();
        if letter.number < *latest {
            return Arrival::After(*latest);
        }
        *latest = letter.number;
        Arrival::InOrder
    }

    /// The next letters may be older than those so far, but must have their order among themselves.
    pub fn restart_order(&mut self) {
        self.latest.clear();
    }

    pub fn contains(&self, number: usize) -> bool {
        self.numbers.contains(&number)
    }

    pub fn len(&self) -> usize {
        self.numbers.len()
    }
}
