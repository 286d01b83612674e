//! The list of problems, which `ciqadamq status` prints. It must name each trouble of the sequence, and nothing else.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::happens_within;

use super::Week;
use crate::violations::Kind;

/// The list has the refusals and losses of this time.
const MEMORY: Duration = Duration::from_secs(300);
/// The kinds of row that report such past events.
const PAST_EVENTS: [&str; 2] = ["refused", "discarded"];

/// What a row of the list is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Row {
    kind: String,
    holder: String,
    name: String,
}

impl Row {
    pub fn new(kind: &str, holder: &str, name: &str) -> Self {
        Self { kind: kind.into(), holder: holder.into(), name: name.into() }
    }
}

/// The rows that the sequence has caused. Each has the time at which it must go, or `None` while its trouble lasts.
#[derive(Default)]
pub struct Status(BTreeMap<Row, Option<Instant>>);

impl Status {
    /// Lets the row stay until [`Self::end`].
    pub fn begin(&mut self, row: &Row) {
        self.0.insert(row.clone(), None);
    }

    pub fn end(&mut self, row: &Row) {
        let stays = if PAST_EVENTS.contains(&row.kind.as_str()) { MEMORY } else { Duration::ZERO };
        self.0.insert(row.clone(), Some(Instant::now() + stays));
    }

    fn allows(&self, row: &Row) -> bool {
        self.0.get(row).is_some_and(|until| until.is_none_or(|until| Instant::now() < until))
    }
}

impl Week {
    /// Waits until this node's list names a trouble, whatever else it has.
    pub fn expect_row(&self, node: u8, row: &Row) {
        self.expect(Kind::WrongStatus, || {
            let rows = self.rows(node)?;
            if rows.contains_key(row) { Ok(()) } else { Err(format!("{row:?} is not among {rows:?}")) }
        });
    }

    /// Waits until the list has only rows that the sequence has caused.
    pub fn check_status(&mut self) {
        self.expect_troubles(&[]);
    }

    /// Waits until the list names these troubles, and otherwise only those of earlier steps. The step then ends them.
    pub fn expect_troubles(&mut self, troubles: &[Row]) {
        troubles.iter().for_each(|row| self.status.begin(row));
        let node = self.random.pick(&self.site.nodes).id;
        self.expect(Kind::WrongStatus, || {
            let rows = self.rows(node)?;
            if let Some(row) = troubles.iter().find(|row| !rows.contains_key(row)) {
                return Err(format!("{row:?} is not among {rows:?}"));
            }
            let stray = rows.iter().find(|(row, _)| !self.status.allows(row));
            stray.map_or(Ok(()), |(row, cause)| Err(format!("no trouble explains {row:?}: {cause}")))
        });
        troubles.iter().for_each(|row| self.status.end(row));
    }

    /// Waits until the past events have left the list, and asks the CLI on every node. Call it when all troubles have ended.
    pub fn expect_no_problems(&self) {
        let last = self.status.0.values().flatten().max().copied().unwrap_or_else(Instant::now);
        let is_empty = || {
            thread::sleep(Duration::from_secs(1));
            self.rows(1).is_ok_and(|rows| rows.is_empty())
        };
        // The commands below report a list that is still not empty.
        happens_within(last.saturating_duration_since(Instant::now()), is_empty);
        for node in self.site.ids() {
            self.expect(Kind::WrongStatus, || self.site.command(node, &["status"]));
        }
    }

    /// Each row with its cause. A problem of several kinds counts as one row for each.
    fn rows(&self, node: u8) -> Result<BTreeMap<Row, String>, String> {
        // Each request makes all nodes work, so a loop of them would slow the week down.
        thread::sleep(Duration::from_millis(100));
        let response = self.site.node(node).rest.get("/api/v1/problems");
        if response.status != 200 {
            return Err(format!("node {node} has no list of problems: {}", response.text()));
        }
        let list = response.json();
        let mut rows = BTreeMap::new();
        for problem in list["problems"].as_array().unwrap() {
            let [holder, name, cause] = ["holder", "name", "cause"].map(|key| problem[key].as_str().unwrap());
            let other_kinds = problem["other_kinds"].as_array().into_iter().flatten();
            for kind in other_kinds.chain([&problem["kind"]]) {
                rows.insert(Row::new(kind.as_str().unwrap(), holder, name), cause.to_owned());
            }
        }
        Ok(rows)
    }
}
