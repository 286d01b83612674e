//! Checks that the versioned forms of the session log's commands stay at its edge.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, ensure};

use crate::cargo::root;

/// The variants of `Operation` that are one of several forms of a command.
const OPERATIONS: &str = "Attach Connect ConnectWithToken Publish PublishKeyed PublishRouted PublishWithPriority Yield \
    Leave Flow QueueFlow Queue QueueFor Exchange Manage PublishOnce PublishRelayed LeaveExcused Decline Nack";
/// The other forms.
const NAMES: &str = "Command::Attach Command::Publish Request::Publish Request::Detach KeyedMessage RoutedMessage \
    Change::Configure DeliveryPolicy AccountPolicy BackendPolicy \
    Change::ConfigureDelivery Change::ConfigureAccounts Change::ConfigureBackend Change::ConfigureKeys";

/// The formats and their conversions, and a test that writes log entries itself. Each is the start of a path.
const EDGE: [&str; 7] = [
    "crates/ciqadamq-session-state/src/entry",
    "crates/ciqadamq-session-state/src/wire",
    "crates/ciqadamq-session-state/src/lib.rs",
    "crates/ciqadamq-session-state/src/rules/features.rs",
    "crates/ciqadamq-session-state/src/transfer/snapshot.rs",
    "crates/ciqadamq-session-store/src/migration",
    "crates/ciqadamq-session-store/src/tests/replica.rs",
];

/// Checks the source of every crate and of the launcher.
pub fn check() -> anyhow::Result<()> {
    let mut faults = faults_in(&root().join("bin/src"))?;
    for package in fs::read_dir(root().join("crates"))? {
        faults.extend(faults_in(&package?.path().join("src"))?);
    }
    ensure!(faults.is_empty(), "use the model of ciqadamq-session-state instead:\n  {}", faults.join("\n  "));
    Ok(())
}

fn faults_in(dir: &Path) -> anyhow::Result<Vec<String>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        let name = path.strip_prefix(root())?.to_string_lossy().replace('\\', "/");
        if path.is_dir() {
            found.extend(faults_in(&path)?);
        } else if name.ends_with(".rs") && !EDGE.iter().any(|edge| name.starts_with(edge)) {
            let source = fs::read_to_string(&path)?;
            // Other modules have their own `Command` and `Request`.
            if name.contains("ciqadamq-session-state") || source.contains("ciqadamq_session_") {
                found.extend(forms(&source).map(|form| format!("{name} names {form}")));
            }
        }
    }
    Ok(found)
}

fn forms(source: &str) -> impl Iterator<Item = &str> {
    let code = source.lines().filter(|line| !line.trim_start().starts_with("//"));
    let paths = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && !"_:".contains(c)));
    let operations = OPERATIONS.split(' ').map(|name| format!("::Operation::{name}::"));
    let forms: Vec<_> = operations.chain(NAMES.split(' ').map(|name| format!("::{name}::"))).collect();
    paths.filter(|path| !path.is_empty()).filter(move |path| {
        let path = format!("::{path}::");
        forms.iter().any(|form| path.contains(form))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_versioned_form_is_found_and_a_longer_name_or_a_comment_is_not() {
        let source = "/// See [`Operation::Flow`].\nf(state::Operation::Publish(a), Operation::PublishDelayed(b));\n\
                      let policy = AccountPolicy::default();";
        assert!(forms(source).eq(["state::Operation::Publish", "AccountPolicy::default"]));
    }
}
