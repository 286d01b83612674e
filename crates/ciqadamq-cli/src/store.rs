//! `ciqadamq store`: checks and repairs the session store of a stopped node.

use std::process::ExitCode;

use ciqadamq_config::{load, settings};
use ciqadamq_session_log::inspect::{self, Findings};
use ciqadamq_session_log::{LogConfig, OpenError};
use clap::Subcommand;

use crate::args::Global;
use crate::print::{failed, said};

const IN_A_CLUSTER: &str = "If the cluster has other members, just start the node: it copies the sessions from them.";

#[derive(Debug, Clone, Copy, Subcommand)]
pub enum StoreCommand {
    /// Verify every file and change nothing. Exit with 1 if something is damaged
    Check,
    /// Keep the checkpoint and the log up to the damage. Later changes are lost; the old directory is kept aside
    Salvage,
    /// Move the store aside, so that the node starts without sessions and messages. Users are not affected
    Discard,
}

pub fn run(global: &Global, command: StoreCommand) -> ExitCode {
    let config = match load(&global.overrides()) {
        Ok(loaded) => settings::session_log(&loaded.config),
        Err(problems) => return failed(&problems),
    };
    if !config.path.exists() {
        let path = config.path.display();
        return failed(&format!(
            "there is no session store at {path}; use the node's configuration and working directory"
        ));
    }
    let done = match command {
        StoreCommand::Check => check(&config),
        StoreCommand::Salvage => salvage(&config),
        StoreCommand::Discard => discard(&config),
    };
    done.unwrap_or_else(|error| failed(&error))
}

fn check(config: &LogConfig) -> Result<ExitCode, OpenError> {
    let findings = inspect::check(config)?;
    let path = config.path.display();
    if findings.damage.is_empty() {
        return Ok(said(&format!("{path} is intact: {}", contents(&findings))));
    }
    let mut lines = vec![format!("{path} is damaged:")];
    lines.extend(findings.damage.iter().map(|damage| format!("  {damage}")));
    lines.push(match (findings.needs_salvage, findings.is_salvageable) {
        (false, _) => "The node can start. It drops the unreadable messages and keeps the rest.".into(),
        (true, true) => format!("`ciqadamq store salvage` would keep {}.", contents(&findings)),
        (true, false) => "Nothing can be salvaged. Run `ciqadamq store discard` to start without sessions.".into(),
    });
    lines.extend(config.is_clustered.then(|| IN_A_CLUSTER.into()));
    said(&lines.join("\n"));
    Ok(ExitCode::FAILURE)
}

fn salvage(config: &LogConfig) -> Result<ExitCode, OpenError> {
    let findings = inspect::check(config)?;
    if !findings.needs_salvage {
        return Ok(said("The store opens as it is. Nothing was changed."));
    }
    if !findings.is_salvageable {
        let damage = findings.damage.join("; ");
        return Ok(failed(&format!(
            "nothing can be salvaged: {damage}; run `ciqadamq store discard` to start without sessions"
        )));
    }
    let (findings, aside) = inspect::salvage(config)?;
    Ok(said(&format!("Kept {}.\nThe damaged store is now {}.", contents(&findings), aside.display())))
}

fn discard(config: &LogConfig) -> Result<ExitCode, OpenError> {
    let aside = inspect::discard(config)?;
    Ok(said(&format!("The store is now {}. The node will start with an empty one.", aside.display())))
}

fn contents(findings: &Findings) -> String {
    let Findings { sessions, entries, .. } = findings;
    let messages = findings.messages.saturating_sub(findings.unreadable_messages as u64);
    format!("{sessions} sessions and {messages} messages in the checkpoint, and {entries} later log entries")
}
