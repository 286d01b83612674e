//! The audit log of a broker, and the events that the manual documents.

use std::fs;

use serde_json::Value;

use crate::Broker;

impl Broker {
    /// The audit events that a broker with `--log-format json` has logged so far.
    pub fn audit_events(&self) -> Vec<Value> {
        let log = self.log();
        let lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        lines.filter(|line| line["target"] == "audit").collect()
    }
}

/// The events of the table in `docs/reference/audit.md`, and the fields that each has.
pub fn documented() -> Vec<(String, Vec<String>)> {
    let page = fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/audit.md")).unwrap();
    let table = page.split("<!-- audit events -->").nth(1).expect("the table is marked");
    let code = |cell: &str| -> Vec<String> { cell.split('`').skip(1).step_by(2).map(str::to_owned).collect() };
    table
        .lines()
        .filter(|line| line.starts_with("| `"))
        .map(|line| {
            let cells: Vec<&str> = line.split('|').collect();
            (code(cells[1])[0].clone(), code(cells[2]))
        })
        .collect()
}
