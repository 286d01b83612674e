//! The record that an application keeps of its work.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::Value;

/// The type of a text's item.
pub const TEXT: &str = "message";
/// The type of a push event's item.
pub const PUSH: &str = "offline";

/// The payloads of each lane, in order.
pub type Texts = BTreeMap<String, Vec<String>>;

/// Each entry has an item under the name of a step. All applications record `handled`, and gunicorn's also `began` and `ended`,
/// as PHP's does for a push.
pub struct Journal {
    pub entries: Vec<Value>,
}

impl Journal {
    pub fn read(path: &Path) -> Self {
        Self { entries: complete_lines(path).iter().map(|line| serde_json::from_str(line).unwrap()).collect() }
    }

    /// How often items of this type have reached this step, with repeats.
    pub fn count(&self, step: &str, item_type: &str) -> usize {
        self.items(step, item_type).count()
    }

    /// The handled texts, without the repeats that an application recognises by their ids.
    pub fn texts(&self) -> Texts {
        let mut ids = BTreeSet::new();
        let mut texts = Texts::new();
        for item in self.items("handled", TEXT).filter(|item| ids.insert(item["id"].as_str())) {
            let lane = item["sender"].as_str().or(item["topic"].as_str()).unwrap();
            texts.entry(lane.into()).or_default().push(item["payload"].as_str().unwrap().into());
        }
        texts
    }

    /// The largest number of workers that have had a push at the same time.
    pub fn open_pushes_max(&self) -> usize {
        let mut open = 0;
        let mut max = 0;
        for entry in &self.entries {
            open += usize::from(entry["began"]["type"] == PUSH);
            open -= usize::from(entry["ended"]["type"] == PUSH);
            max = max.max(open);
        }
        max
    }

    fn items(&self, step: &str, item_type: &str) -> impl Iterator<Item = &Value> {
        self.entries.iter().map(move |entry| &entry[step]).filter(move |item| item["type"] == item_type)
    }
}

/// The lines of a log that may not exist yet, without one that is still being written.
pub fn complete_lines(path: &Path) -> Vec<String> {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(String::from).collect()
}
