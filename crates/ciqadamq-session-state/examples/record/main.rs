//! Records the logs for the replay test. Run it on the code of a release.
//!
//! Seeded random logs mix all commands of a cluster version. Scripted logs cross its work budgets and fixed limits.
//!
//! `cargo run -p ciqadamq-session-state --example record -- tests/fixtures/COMMIT/logs`

mod administration;
mod administration_scripts;
mod amqp;
mod history;
mod letter_scripts;
mod member_scripts;
mod mqtt;
mod policies;
mod publications;
mod queue_scripts;
#[path = "../../src/rules/recording.rs"]
mod recording;
mod room_scripts;
mod script;
mod session_scripts;
mod transfers;
mod work;
mod work_scripts;

use std::error::Error;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

use ciqadamq_session_state::{
    Applied, Blob, Discard, Effect, LATEST_VERSION, Notice, RaftGroupId, Refusal, Reply, State, StreamNotice,
};

use self::history::History;

const ENTRIES: usize = 500;
const UPGRADE_LOGS: u64 = 8;

/// A name, the first version, and a function that panics unless its log crosses the limit that it is written for.
type Script = (&'static str, u16, fn(&mut History));

const SCRIPTS: [Script; 44] = [
    ("affinity", 4, session_scripts::many_affinity_keys),
    ("crowd", 3, session_scripts::crowd_of_readers),
    ("drops", 3, session_scripts::many_drops),
    ("event-searches", 5, session_scripts::long_event_searches),
    ("groups", 3, session_scripts::long_groups),
    ("packet-ids", 5, session_scripts::wrapping_packet_ids),
    ("cascade", 4, queue_scripts::cascade_of_dead_letters),
    ("chains", 4, queue_scripts::chains_of_deaths),
    ("held-letters", 5, queue_scripts::many_held_letters),
    ("links", 5, queue_scripts::many_links),
    ("policies", 5, queue_scripts::many_policies),
    ("queues", 3, queue_scripts::long_queues),
    ("store", 4, session_scripts::full_store),
    ("restore", 4, transfers::oversized_restore),
    ("full-group", 6, letter_scripts::letter_for_a_full_group),
    ("loop", 6, letter_scripts::loop_through_mqtt),
    ("purged-letters", 6, letter_scripts::purge_of_waiting_letters),
    ("restored-letters", 6, letter_scripts::restore_of_waiting_letters),
    ("shortened", 6, letter_scripts::shortened_queue),
    ("outlived", 6, room_scripts::outlived_events),
    ("room", 6, room_scripts::largest_room),
    ("declared-group", 7, administration_scripts::long_declared_group),
    ("ended-groups", 7, administration_scripts::many_ended_groups),
    ("erasure", 7, administration_scripts::long_erasure),
    ("kept-receipts", 7, room_scripts::receipts_in_a_full_store),
    ("list-order", 7, room_scripts::list_with_a_priority),
    ("old-rooms", 7, room_scripts::rooms_behind_private_messages),
    ("typing", 7, room_scripts::qos_0_list_in_a_full_store),
    ("adoption", 8, work_scripts::long_adoption),
    ("failing-lanes", 8, work_scripts::many_failing_lanes),
    ("gaps", 8, work_scripts::gaps),
    ("keys", 8, work_scripts::many_keys),
    ("retained-copy", 8, session_scripts::largest_retained_message),
    ("waits", 8, work_scripts::longest_waits),
    ("window", 8, work_scripts::growing_window),
    ("broken-member", 9, member_scripts::broken_member),
    ("departed-members", 9, member_scripts::many_departed_members),
    ("held-id", 9, session_scripts::held_packet_id),
    ("held-id-upgrade", 9, session_scripts::held_packet_id_at_the_upgrade),
    ("restored-delayed", 9, transfers::restore_of_delayed_messages),
    ("retries", 9, member_scripts::spreading_retries),
    ("silences", 9, member_scripts::many_silences),
    ("two-queues", 9, member_scripts::member_of_two_queues),
    ("vacant-lanes", 9, member_scripts::many_vacant_lanes),
];

fn main() -> Result<(), Box<dyn Error>> {
    let dir = PathBuf::from(std::env::args_os().nth(1).ok_or("name the directory for the logs")?);
    fs::create_dir_all(&dir)?;
    let save = |name: String, history: History| -> Result<(), Box<dyn Error>> {
        let entries = history.steps.len();
        let log = history.encode()?;
        if !is_in_another_release(&dir, &name, &log) {
            println!("{name}: {entries} entries");
            fs::write(dir.join(name), log)?;
        }
        Ok(())
    };
    for version in 1..=LATEST_VERSION {
        for seed in 0..random_logs_of(version) {
            let mut history = of_one_version(version, seed);
            history.age();
            save(format!("version-{version}-seed-{seed}.bin"), history)?;
        }
    }
    for seed in 0..UPGRADE_LOGS {
        save(format!("upgrades-seed-{seed}.bin"), with_upgrades(seed))?;
    }
    let mut failed = Vec::new();
    for (name, first_version, script) in SCRIPTS {
        for version in first_version..=LATEST_VERSION {
            let mut history = History::scripted(version);
            let file = format!("version-{version}-{name}.bin");
            // One run reports all scripts that fail.
            if catch_unwind(AssertUnwindSafe(|| script(&mut history))).is_err() {
                failed.push(file.clone());
            }
            save(file, history)?;
        }
    }
    if failed.is_empty() { Ok(()) } else { Err(format!("these logs do not cross their limits: {failed:?}").into()) }
}

/// The logs of an earlier version come out as they did in the earlier release, unless the recorder has changed.
fn is_in_another_release(dir: &Path, name: &str, log: &[u8]) -> bool {
    let releases = fs::read_dir(dir.join("../..")).into_iter().flatten().flatten();
    releases.map(|release| release.path().join("logs").join(name)).any(|path| fs::read(path).is_ok_and(|it| it == log))
}

/// Earlier releases have recorded many logs of the earlier versions.
fn random_logs_of(version: u16) -> u64 {
    if version == LATEST_VERSION { 16 } else { u64::from(version) }
}

/// Some logs start with the restore of a backup, and some with an import.
fn of_one_version(version: u16, seed: u64) -> History {
    let mut history = History::new(version, u64::from(version) * 1000 + seed);
    match seed % 8 {
        1 | 5 => history.restore(of_one_version(version, seed - 1), version),
        3 => history.import(),
        7 => history.restore(of_one_version(version - 1, seed - 1), version),
        _ => {}
    }
    history.run(ENTRIES);
    history
}

/// Half of the logs start one version before the latest. Every second log upgrades during a restore.
fn with_upgrades(seed: u64) -> History {
    let previous = LATEST_VERSION - 1;
    let first = [1, 2, previous, previous][seed as usize % 4];
    let mut history = History::new(first, seed);
    if seed % 2 == 1 {
        history.restore(of_one_version(first, 2 * seed), first + 1);
    }
    let versions = history.version..=LATEST_VERSION;
    let entries = ENTRIES / versions.len();
    for version in versions {
        history.upgrade(version);
        history.run(entries);
    }
    history
}
