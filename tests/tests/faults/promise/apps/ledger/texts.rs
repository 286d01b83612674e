//! The rules for an app's own storage: it has only its user's letters, unchanged, and the handler stores them in order.

use std::collections::BTreeSet;

use serde_json::Value;

use super::Common;
use super::letters::{Arrival, Arrivals};
use crate::violations::Kind;

#[derive(Default)]
pub struct Texts {
    /// The letters that the handler has stored.
    pub handled: Arrivals,
    /// The numbers of the letters that a reload of the history has stored.
    pub reloaded: BTreeSet<usize>,
    pub repeats: usize,
}

impl Texts {
    /// Takes a line of the file `texts`.
    pub fn add(&mut self, name: &str, userid: &str, line: &Value, common: &mut Common) {
        let Common { letters, violations, .. } = common;
        let known = line["text"].as_str().and_then(|text| letters.find(text));
        let Some(entry) = known.filter(|entry| line["from"] == entry.letter.sender) else {
            return violations.add(Kind::Altered, format!("{name} has stored {:.200}", line.to_string()));
        };
        let stored = format!("{name} has stored `{}`", entry.letter);
        if entry.topic_of(userid).is_none() {
            return violations.add(Kind::Misdelivered, stored);
        }
        if entry.is_rejected {
            return violations.add(Kind::Misdelivered, format!("{stored}, although `send` has rejected it"));
        }
        if line["source"] == "history" {
            self.reloaded.insert(entry.letter.number);
            return;
        }
        match self.handled.add(&entry.letter) {
            Arrival::InOrder => {}
            Arrival::Repeated => self.repeats += 1,
            Arrival::After(later) => violations.add(Kind::Reordered, format!("{stored} after letter {later}")),
        }
    }
}
