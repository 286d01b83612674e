//! Replacing RabbitMQ: the import, the management API and the compatibility mode.

#[cfg(target_os = "linux")]
mod benchmark;
mod compatible;
mod exchanges;
mod import;
mod listener;
mod live;
mod management;
#[cfg(unix)]
mod policies;
#[cfg(unix)]
mod provisioning;
mod queues;
mod recordings;
mod sessions;
mod settings;

use std::collections::BTreeSet;

use serde_json::Value;

/// The users that a report calls skipped or narrowed.
fn narrowed(report: &Value) -> BTreeSet<&str> {
    let findings = report["findings"].as_array().unwrap().iter();
    findings.filter(|finding| finding["kind"] != "notice").map(|finding| finding["user"].as_str().unwrap()).collect()
}
