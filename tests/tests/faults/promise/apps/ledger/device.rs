//! The account of one device: its three files, and the letters that it has yet to send and to store.

use std::collections::BTreeSet;
use std::path::Path;

use super::Common;
use super::calls::Calls;
use super::letters::Letters;
use super::tail::Tail;
use super::texts::Texts;
use crate::promise::apps::app::Form;
use crate::promise::letter::Letter;
use crate::violations::Kind;

pub struct Device {
    pub calls: Calls,
    pub texts: Texts,
    /// The positions of the records in the client's storage.
    pub outbox: BTreeSet<u64>,
    name: String,
    userid: String,
    /// The numbers of the letters that have had their violation.
    written_off: BTreeSet<usize>,
    calls_file: Tail,
    texts_file: Tail,
    storage_file: Tail,
}

impl Device {
    pub fn new(name: &str, userid: &str, form: Form, dir: &Path) -> Self {
        Self {
            calls: Calls::new(name, userid, form),
            texts: Texts::default(),
            outbox: BTreeSet::new(),
            name: name.into(),
            userid: userid.into(),
            written_off: BTreeSet::new(),
            calls_file: Tail::open(&dir.join("calls")),
            texts_file: Tail::open(&dir.join("texts")),
            storage_file: Tail::open(&dir.join("storage")),
        }
    }

    /// Judges the new lines of the files.
    pub fn read(&mut self, common: &mut Common) {
        for line in self.calls_file.read() {
            self.calls.add(&line, common);
        }
        for line in self.texts_file.read() {
            self.texts.add(&self.name, &self.userid, &line, common);
        }
        for line in self.storage_file.read() {
            let Some(position) = line["position"].as_u64() else { continue };
            if line["change"] == "append" {
                self.outbox.insert(position);
            } else {
                self.outbox.remove(&position);
            }
        }
    }

    pub fn missing<'a>(&self, letters: &'a Letters) -> Vec<&'a Letter> {
        let own =
            letters.due().filter(|entry| !self.has(entry.letter.number) && entry.topic_of(&self.userid).is_some());
        own.map(|entry| &entry.letter).filter(|letter| !self.written_off.contains(&letter.number)).collect()
    }

    /// The number of letters that count only because the history has brought them.
    pub fn recovered(&self) -> usize {
        let excused = self.texts.reloaded.range(..self.calls.excused_below);
        excused.filter(|number| !self.texts.handled.contains(**number)).count()
    }

    pub fn is_balanced(&self, letters: &Letters) -> bool {
        self.unfinished().is_empty() && self.missing(letters).is_empty() && self.pending(letters).is_empty()
    }

    /// Reports all that keeps the account from balancing.
    pub fn write_off(&mut self, common: &Common) {
        let Common { letters, violations, .. } = common;
        let missing = self.missing(letters);
        let pending = self.pending(letters);
        for (kind, text) in self.unfinished() {
            violations.add(kind, text);
        }
        for letter in &missing {
            violations.add(Kind::LostSilently, format!("{} lacks `{letter}`", self.name));
        }
        for letter in &pending {
            violations.add(Kind::Pending, format!("{} has no status for `{letter}`", self.name));
        }
        self.written_off.extend(missing.iter().chain(&pending).map(|letter| letter.number));
    }

    fn has(&self, number: usize) -> bool {
        let is_excused = number < self.calls.excused_below;
        self.texts.handled.contains(number) || (is_excused && self.texts.reloaded.contains(&number))
    }

    fn pending<'a>(&self, letters: &'a Letters) -> Vec<&'a Letter> {
        let own =
            letters.due().filter(|entry| entry.is_resolved && !entry.is_settled && entry.letter.sender == self.userid);
        own.map(|entry| &entry.letter).filter(|letter| !self.written_off.contains(&letter.number)).collect()
    }

    /// The work that the client has left, other than that on single letters.
    fn unfinished(&self) -> Vec<(Kind, String)> {
        let records = self.outbox.len();
        let outbox = (records > 0).then(|| format!("{} has {records} records in its outbox", self.name));
        let checks = [
            (Kind::Stuck, self.calls.check_connected().err()),
            (Kind::WrongEpoch, self.calls.check_gap_closed().err()),
            (Kind::Pending, outbox),
        ];
        checks.into_iter().filter_map(|(kind, problem)| Some((kind, problem?))).collect()
    }
}
