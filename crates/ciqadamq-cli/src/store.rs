//! `ciqadamq store`: checks and repairs the session store of a stopped node.

use std::process::ExitCode;
use std::time::{Duration, UNIX_EPOCH};

use ciqadamq_config::{load, settings};
use ciqadamq_session_log::inspect::{self, Findings};
use ciqadamq_session_log::{LogConfig, OpenError};
use clap::Subcommand;

use crate::args::Global;
use crate::print::{failed, said};

const IN_A_CLUSTER: &str = "If the cluster has other members, just start the node: it copies the sessions from them.";
const NOTHING_LEFT: &str = "Nothing can be salvaged. Run `ciqadamq store discard` to start without sessions, bans and \
                            logouts. To load a backup with `ciqadamq restore`, move users/ aside too.";
const LATER_BANS: &str = "Later changes are lost, including bans and logouts";

#[derive(Debug, Clone, Copy, Subcommand)]
pub(crate) enum StoreCommand {
    /// Verify every file and change nothing. Exit with 1 if something is damaged
    Check,
    /// Keep the checkpoint and the log up to the damage. Later changes, such as bans, are lost; the old directory is kept aside
    Salvage,
    /// Move the store aside, so that the node starts without sessions, messages, bans and logouts. Users are not affected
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
            "there is no session store at {path}; if the node has one, use its configuration and working directory"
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
        (true, true) => format!("`ciqadamq store salvage` would keep {}. {LATER_BANS}.", contents(&findings)),
        (true, false) => NOTHING_LEFT.into(),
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
        return Ok(failed(&format!("{damage}\n{NOTHING_LEFT}")));
    }
    let (findings, aside) = inspect::salvage(config)?;
    let (kept, aside) = (contents(&findings), aside.display());
    Ok(said(&format!("Kept {kept}. {LATER_BANS}, so repeat those.\nThe damaged store is now {aside}.")))
}

fn discard(config: &LogConfig) -> Result<ExitCode, OpenError> {
    let aside = inspect::discard(config)?;
    let (aside, path) = (aside.display(), config.path.display());
    let unless = if config.is_clustered { ", unless another node has them" } else { "" };
    Ok(said(&format!(
        "The node will start with an empty store. To undo this before then, rename {aside} to {path}.\n\
         All bans and logouts end with the store{unless}. Repeat them after the start."
    )))
}

fn contents(findings: &Findings) -> String {
    let mut text = format!("{} sessions and {} messages", findings.sessions, findings.messages);
    let changed =
        findings.time.and_then(|millis| UNIX_EPOCH.checked_add(Duration::from_millis(millis.try_into().ok()?)));
    if let Some(age) = changed.and_then(|changed| changed.elapsed().ok()) {
        text += &format!(", as they were {} s ago", age.as_secs());
    }
    text
}
