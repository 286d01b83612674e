//! The step in which all nodes return on old copies of their disks. The backend keeps its database.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use ciqadamq_tests::{Broker, Cluster, programs};

use super::{Example, device_faults};
use crate::promise::Run;
use crate::promise::apps::app::{App, Order};
use crate::promise::steps::{chat, chat_for_a_moment, chat_undisturbed, wait_until};
use crate::violations::Kind;

/// The copies seem this much older than they are, so that the run need not wait for `mqtt.long_stop_secs`.
const AGE_MS: u64 = 3_600_000;
/// The letters for a phone that sleeps from after the copy until the nodes have returned.
const SLEEPERS_LETTERS: usize = 10;
const READ_TEXTS: &str = "import json, sqlite3, sys; rows = sqlite3.connect(sys.argv[1]).execute('SELECT body FROM texts'); \
    print(json.dumps([json.loads(body)['text'] for body, in rows]))";

pub fn restore(run: &mut Run<Example>) {
    let ledger = run.devices.ledger.clone();
    wait_until(run, "the nodes record the time", || run.cluster.ids().all(|node| record(&run.cluster, node).exists()));
    chat_for_a_moment(run);
    run.cluster.ids().for_each(|node| run.cluster.stop(node));
    run.cluster.nodes().iter().for_each(copy_disk);
    let in_copies = ledger.acknowledged();
    run.cluster.ids().for_each(|node| run.cluster.resume(node));

    let sleeper = run.devices.choose(&mut run.random, device_faults::is_phone);
    chat_beyond_the_copies(run, &sleeper);
    run.cluster.ids().for_each(|node| run.cluster.kill(node));
    run.devices.wait_until_obeyed();
    let recovered_before = ledger.recovered(&sleeper.name);
    let excused_before = ledger.excused();
    ledger.begin_rewind(&in_copies);
    ledger.require(&stored_texts(&run.cluster));

    for node in run.cluster.ids() {
        put_copy_back(&run.cluster[node]);
        make_older(&record(&run.cluster, node));
        run.cluster[node].spawn();
    }
    run.backend.start_again();
    run.cluster.wait_ready();
    wait_until(run, "`status` names the long stop", || {
        run.cluster[1].rest.get("/api/v1/problems").text().contains("long_stop")
    });
    sleeper.order(Order::Resume);
    run.settle();

    // Each device gets the last epoch with its next connection, and before these letters.
    run.devices.all.iter().for_each(|app| device_faults::reconnect(app));
    chat_undisturbed(run);
    run.settle();
    ledger.end_rewind();
    // The backend has meanwhile stored the letters that were still waiting in the copies.
    ledger.require(&stored_texts(&run.cluster));

    let recovered = ledger.recovered(&sleeper.name).saturating_sub(recovered_before);
    let excused = ledger.excused() - excused_before;
    run.violations
        .say(&format!("  {} has {recovered} letters from the history, and {excused} are excused", sleeper.name));
    if recovered < SLEEPERS_LETTERS || excused == 0 {
        run.violations.add(Kind::Stuck, "the copies have lost too little to prove anything".into());
    }
}

/// Leaves letters at each stage: delivered, queued for the sleeper, on their way through the backend, only acknowledged,
/// and in the sleeper's outbox. The backend is down afterwards.
fn chat_beyond_the_copies(run: &mut Run<Example>, sleeper: &App) {
    chat(run);
    run.settle();
    device_faults::queue_letters(run, sleeper, SLEEPERS_LETTERS);
    chat_undisturbed(run);
    thread::sleep(run.random.millis(0, 200));
    run.backend.kill();
    chat_undisturbed(run);
    run.devices.wait_until_obeyed();
    wait_until(run, "the nodes acknowledge the letters", || {
        let mut awake = run.devices.all.iter().filter(|app| app.name != sleeper.name);
        awake.all(|app| run.devices.ledger.outbox_len(&app.name) == 0)
    });
}

fn copy_disk(node: &Broker) {
    let data = data_dir(node);
    programs::output(Command::new("cp").arg("-a").arg(&data).arg(copy_of(&data)));
}

fn put_copy_back(node: &Broker) {
    let data = data_dir(node);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(copy_of(&data), &data).unwrap();
}

fn make_older(record: &Path) {
    let text = fs::read_to_string(record).unwrap();
    let (ran_at, rest) = text.split_once(' ').unwrap();
    fs::write(record, format!("{} {rest}", ran_at.parse::<u64>().unwrap() - AGE_MS)).unwrap();
}

fn stored_texts(cluster: &Cluster) -> Vec<String> {
    let database = cluster.site().dir().join("chat.db");
    serde_json::from_str(&programs::output(programs::chat_python().args(["-c", READ_TEXTS]).arg(database))).unwrap()
}

fn data_dir(node: &Broker) -> PathBuf {
    node.dir().join("data")
}

fn copy_of(data: &Path) -> PathBuf {
    data.with_extension("earlier")
}

/// The file in which the node records when it last ran.
fn record(cluster: &Cluster, node: u8) -> PathBuf {
    data_dir(&cluster[node]).join(format!("node{node}/sessions/raft-ran"))
}
