//! The time limit for the bytes of messages that have ended.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use std::{fs, io};

use ciqadamq_session_log::*;
use ciqadamq_session_state::{Command, Identities, Millis, Submitter};
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::node::*;

const SECRET: &[u8] = b"the text that must leave";
const KEPT: &[u8] = &[5; 300];
const CONDITION: &str = "session-erasure";
const DAY: Duration = Duration::from_secs(86_400);
const WEEK: Duration = Duration::from_secs(7 * 86_400);
/// The time between two turns under a limit of a week.
const PERIOD: Millis = WEEK.as_millis() as Millis / 2;
/// A turn of node 0.
const TURN: Millis = 6000 * PERIOD;

fn within(dir: &Path, limit: Duration) -> LogConfig {
    LogConfig { erase_within: limit, ..config(0, dir) }
}

fn start(hook: Arc<Hook>, config: LogConfig) -> Node {
    let node = Node::start_on(hook, config, None);
    node.run(node.log.joined());
    node
}

fn has_secret(dir: &Path) -> bool {
    // A file may vanish while the tree is read.
    let tree = std::iter::repeat_with(|| read_tree(dir)).take(100).find_map(Result::ok).unwrap();
    tree.values().any(|file| file.windows(SECRET.len()).any(|text| text == SECRET))
}

/// Leaves the secret as a small part of a segment, and in the log.
fn store_and_end_secret(node: &Node) {
    node.put("kept", KEPT);
    node.put("stored", SECRET);
    node.checkpoint();
    node.put("logged", SECRET);
    node.put("stored", b"1");
    node.put("logged", b"1");
}

#[test]
fn a_busy_node_erases_and_an_idle_one_then_stops_writing_checkpoints() {
    let dir = TempDir::new().unwrap();
    let node = start(Arc::default(), within(dir.path(), Duration::from_secs(1)));
    store_and_end_secret(&node);
    eventually(|| node.put("traffic", b"1") && !has_secret(dir.path()));
    assert!(node.has("kept", KEPT));

    let (checkpoints, began) = (node.log.status().checkpoints, node.log.now());
    while node.log.now() < began + 4000 {
        let mut applied = node.log.applied();
        node.driver.0.lock().node.propose(Submitter::Node, Command::Beat, Identities::default()).unwrap();
        node.log.wake();
        node.run(applied.changed()).unwrap();
        std::thread::sleep(Duration::from_millis(200));
    }
    // Of the eight turns, only the first ones can find the last of the traffic.
    assert!(node.log.status().checkpoints <= checkpoints + 3);
    eventually(|| !node.reports(CONDITION, ""));
}

#[test]
fn a_node_that_restarts_every_day_keeps_a_week_and_finishes_an_interrupted_pass() {
    let dir = TempDir::new().unwrap();
    let start_on_day = |day: u32, hook| {
        for segment in fs::read_dir(dir.path().join("raft/payloads")).into_iter().flatten() {
            let file = fs::File::options().write(true).open(segment.unwrap().path()).unwrap();
            file.set_modified(file.metadata().unwrap().modified().unwrap() - DAY).unwrap();
        }
        let wall_clock = Arc::new(move || TURN + (DAY * day).as_millis() as Millis);
        start(hook, LogConfig { wall_clock, ..within(dir.path(), WEEK) })
    };
    store_and_end_secret(&start_on_day(0, Arc::default()));
    for day in 1..=3 {
        let node = start_on_day(day, Arc::default());
        node.put("traffic", b"1");
        assert_eq!(node.log.status().checkpoints, 0);
    }
    assert!(has_secret(&dir.path().join("raft/log")));

    let hook = Arc::new(Hook::default());
    hook.set(|_, path| if path.ends_with("segment.new") { Err(io::Error::other("interrupted")) } else { Ok(()) });
    let node = start_on_day(4, hook);
    eventually(|| !has_secret(&dir.path().join("raft/log")));
    drop(node);
    assert!(has_secret(&dir.path().join("raft/payloads")));

    let node = start_on_day(5, Arc::default());
    eventually(|| !has_secret(dir.path()));
    assert!(node.has("kept", KEPT));
    assert_eq!(node.log.status().checkpoints, 0);
}

#[test]
fn a_nearly_full_disk_keeps_its_reserve_and_reports_that_the_limit_is_at_risk() {
    let dir = TempDir::new().unwrap();
    store_and_end_secret(&Node::single(config(0, dir.path())));
    let hook = Arc::new(Hook::default());
    *hook.capacity.lock() = Some(store_size(&dir.path().join("raft")) + config(0, dir.path()).reserve_bytes + 50_000);
    let node = start(hook, within(dir.path(), Duration::from_secs(1)));
    eventually(|| node.reports(CONDITION, "too little space"));
    assert!(node.put("traffic", b"1") && node.log.fault().is_none() && has_secret(dir.path()));

    *node.hook.capacity.lock() = None;
    eventually(|| !has_secret(dir.path()) && !node.reports(CONDITION, ""));
}

#[test]
fn a_reader_that_keeps_a_replaced_segment_is_reported() {
    let dir = TempDir::new().unwrap();
    let node = start(Arc::default(), within(dir.path(), Duration::from_secs(1)));
    node.put("stored", SECRET);
    node.checkpoint();
    let reader = node.payload("stored").unwrap();
    node.put("stored", b"1");
    eventually(|| node.reports(CONDITION, "still uses old files"));
    assert_eq!(*reader.read().unwrap().0, *SECRET);
    drop(reader);
    eventually(|| !has_secret(dir.path()) && !node.reports(CONDITION, ""));
}

#[test]
fn a_pass_waits_for_a_bookmark_until_that_ends_or_the_time_is_over() {
    for is_dropped in [true, false] {
        let (cluster, shift) = cluster_with_clock();
        let node = &cluster[1];
        node.put("stored", SECRET);
        let bookmark = node.bookmark("stored");
        node.put("stored", b"1");
        node.checkpoint();
        shift.store(PERIOD / 2, SeqCst);
        eventually(|| node.log.now() >= TURN + PERIOD / 2);
        (0..2).for_each(|_| node.checkpoint());
        assert_eq!(*bookmark.payload().unwrap().read().unwrap().0, *SECRET);

        let kept = (!is_dropped).then_some(bookmark).inspect(|_| shift.store(PERIOD / 2 + 3_600_000, SeqCst));
        eventually(|| !has_secret(&cluster.dir(1)));
        assert!(kept.is_none_or(|bookmark| bookmark.payload().is_none()) && node.has("first", b"first content"));
    }
}

#[test]
fn the_leader_keeps_its_log_for_an_absent_member_while_the_limit_allows_it() {
    let (mut cluster, shift) = cluster_with_clock();
    let [leader, absent, _] = cluster.roles();
    // The leader keeps no more log than a snapshot would take.
    cluster.purge_log(leader);
    cluster.check();
    cluster.kill(absent);
    cluster[leader].put("logged", SECRET);
    cluster[leader].put("logged", b"1");

    let checkpoint = || fs::read(cluster.dir(leader).join("raft/checkpoint")).unwrap();
    let quarters = [2, 1, 3][leader as usize - 1];
    shift.store(PERIOD / 4 * quarters, SeqCst);
    eventually(|| checkpoint().windows(6).any(|text| text == b"logged"));
    assert!(has_secret(&cluster.dir(leader)));
    cluster.start(absent);
    cluster.check();
    assert_eq!(cluster[absent].driver.0.lock().installs, 0);
    eventually(|| !has_secret(&cluster.dir(leader)));
}

/// Three nodes under a limit of a week, and the milliseconds by which their clocks are ahead of [`TURN`].
fn cluster_with_clock() -> (Cluster, Arc<AtomicI64>) {
    let (shift, began) = (Arc::new(AtomicI64::new(0)), Instant::now());
    let mut cluster = Cluster::stopped(3, Durability::Fsync);
    let clock_shift = shift.clone();
    let wall_clock = Arc::new(move || TURN + clock_shift.load(SeqCst) + began.elapsed().as_millis() as Millis);
    cluster.configure = Box::new(move |config| {
        config.erase_within = WEEK;
        config.wall_clock = wall_clock.clone();
    });
    (1..=3).for_each(|id| cluster.start(id));
    cluster[1].put("first", b"first content");
    cluster.check();
    (cluster, shift)
}
