//! Records seeded random logs of every cluster version, for the replay test. Run it on the code of a release.
//!
//! `cargo run -p ciqadamq-session-state --example record -- tests/fixtures/COMMIT/logs`

mod amqp;
mod history;
mod mqtt;
#[path = "../../src/rules/recording.rs"]
mod recording;
mod transfers;

use std::error::Error;
use std::fs;
use std::path::PathBuf;

use ciqadamq_session_state::{Applied, Blob, Effect, LATEST_VERSION, Notice, RaftGroupId, State, StreamNotice};

use self::history::History;

const ENTRIES: usize = 400;
const UPGRADE_LOGS: u64 = 4;

fn main() -> Result<(), Box<dyn Error>> {
    let dir = PathBuf::from(std::env::args_os().nth(1).ok_or("name the directory for the logs")?);
    fs::create_dir_all(&dir)?;
    let save = |name: String, history: History| -> Result<(), Box<dyn Error>> {
        Ok(fs::write(dir.join(name), postcard::to_stdvec(&history.steps)?)?)
    };
    for version in 1..=LATEST_VERSION {
        // Later versions have more rules to cover.
        for seed in 0..2 * u64::from(version).pow(2).min(8) {
            save(format!("version-{version}-seed-{seed}.bin"), of_one_version(version, seed))?;
        }
    }
    for seed in 0..UPGRADE_LOGS {
        save(format!("upgrades-seed-{seed}.bin"), with_upgrades(seed))?;
    }
    Ok(())
}

/// Some logs start with the restore of a backup, and some with an import.
fn of_one_version(version: u16, seed: u64) -> History {
    let mut history = History::new(version, u64::from(version) * 1000 + seed);
    match seed % 4 {
        1 => history.restore(of_one_version(version, seed - 1), version),
        3 => history.import(),
        _ => {}
    }
    history.run(ENTRIES);
    history
}

/// Every second log upgrades to version 3 during a restore.
fn with_upgrades(seed: u64) -> History {
    let mut history = History::new(1, seed);
    if seed % 2 == 1 {
        history.restore(of_one_version(2, seed), 3);
    }
    for version in history.version..=LATEST_VERSION {
        history.upgrade(version);
        history.run(ENTRIES / 3);
    }
    history
}
