//! A long stop may hide a restored snapshot, so it renews the epochs. No other outage does.
//!
//! The tests let time pass by setting the nodes' wall clocks forward.

use std::fs;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Broker, BrokerOptions, Host, Signal, eventually_within};

use super::site::{PATIENCE, Site};
use super::store::{self, Queue};

const KEY: &str = "mqtt.long_stop_secs";
/// These lie on both sides of the default, and leave time for a slow start. The queue's session outlasts both.
const SHORT_SECS: i32 = 240;
const LONG_SECS: i32 = 305;
const HOUR_SECS: i32 = 3600;

#[test]
fn a_single_node_on_an_old_snapshot_renews_the_epochs_and_reports_that_for_an_hour() {
    let mut node = Single::start(BrokerOptions::new());
    node.broker.signal(Signal::Stop);
    store::copy_data(&node.broker);
    node.broker.signal(Signal::Continue);
    Queue::publish(&mut node.queue.backend(&node.broker), 0..20);
    node.broker.kill9();
    store::rewind(&node.broker);
    node.pass(LONG_SECS);
    assert!(node.start_with_new_epoch());
    assert_eq!(node.queue.read(&node.broker), [0; 0]);

    node.broker.restart();
    node.broker.rest.wait_for_problem("long_stop", "");
    let status = Vec::from_iter(node.broker.cli("status", 1).split_whitespace()).join(" ");
    for part in ["no node had run for 5 min", "new epoch", "bans", "deletions"] {
        assert!(status.contains(part), "{status}");
    }
    // The log time of a single node follows its clock only at a start.
    node.pass(HOUR_SECS);
    node.broker.restart();
    assert!(!reports_long_stop(&node.broker));
}

#[test]
fn a_stop_is_long_after_five_minutes_unless_the_key_sets_another_time() {
    let mut node = Single::start(BrokerOptions::new());
    assert!(!node.is_renewed_by_stop(SHORT_SECS));
    assert!(!reports_long_stop(&node.broker));
    assert!(node.is_renewed_by_stop(LONG_SECS));
    assert!(!node.is_renewed_by_stop(0));
    node.broker.set(KEY, "1h");
    assert!(!node.is_renewed_by_stop(LONG_SECS));
    node.broker.set(KEY, "2m");
    assert!(node.is_renewed_by_stop(SHORT_SECS));

    // The record from before must not make the time with the value 0 look like a stop.
    node.broker.set(KEY, 0);
    node.broker.sigterm();
    node.pass(LONG_SECS);
    node.broker.start_again();
    node.broker.set(KEY, "2m");
    assert!(!node.is_renewed_by_stop(0));
}

#[test]
fn an_idle_node_records_the_time_and_keeps_the_epochs_through_a_crash() {
    let mut node = Single::start(BrokerOptions::new().set(KEY, 30));
    node.pass(LONG_SECS);
    wait_for_record(&node.broker, wall_ms(node.offset_secs));
    node.broker.kill9();
    assert!(!node.start_with_new_epoch());
}

#[test]
fn a_missing_or_damaged_record_keeps_the_epochs() {
    let damages: [fn(PathBuf); 2] = [|path| fs::remove_file(path).unwrap(), |path| fs::write(path, [0; 64]).unwrap()];
    let mut node = Single::start(BrokerOptions::new());
    for damage in damages {
        node.broker.sigterm();
        damage(record_path(&node.broker));
        node.pass(LONG_SECS);
        assert!(!node.start_with_new_epoch());
    }
}

#[test]
#[ignore = "needs the binary of 2.8.0 in CIQADAMQ_2_8_BIN"]
fn binary_of_2_8_is_upgraded_after_a_long_stop_and_a_rollback_without_new_epochs() {
    let host = Host::build();
    let mut broker = Broker::start(host.run(BrokerOptions::new().set("cluster.version_max", 9)));
    let queue = Queue::create(&broker);
    let epoch = queue.watch_epoch(&broker);
    broker.sigterm();
    let record = record_path(&broker);
    assert!(!record.exists(), "2.8.0 would let the record grow old");

    fs::write(&record, "1 0 0\n").unwrap();
    broker.binary = Some(Release::V2_8.binary());
    broker.start_again();
    assert_eq!(queue.watch_epoch(&broker), epoch);
    fs::remove_file(record).unwrap();

    broker.binary = None;
    broker.set("cluster.version_max", 10);
    assert!(!Single { broker, host, offset_secs: 0, queue, epoch }.is_renewed_by_stop(LONG_SECS));
}

#[test]
fn a_cluster_on_old_snapshots_renews_the_epochs_and_every_node_reports_that() {
    let (mut site, queue, epoch) = start_site();
    site.cluster.ids().for_each(|node| store::back_up(&site.cluster, node));
    Queue::publish(&mut queue.backend(&site.cluster[1]), 0..20);
    site.cluster.ids().for_each(|node| site.cluster.kill(node));
    site.cluster.nodes().iter().for_each(store::rewind);
    set_clocks(&site, LONG_SECS);

    // The run of the first node, which lacks a quorum, must not count as one of the site.
    site.cluster[1].spawn();
    site.cluster.wait_why(1, "users");
    site.cluster[1].sigterm();
    start_and_decide(&mut site, &[1, 2, 3], LONG_SECS);
    assert_ne!(queue.watch_epoch(&site.cluster[1]), epoch);
    assert_eq!(queue.read(&site.cluster[2]), [0; 0]);
    assert!(site.cluster.nodes().iter().all(reports_long_stop));
}

#[test]
fn a_majority_renews_the_epochs_without_the_third_node_whose_return_changes_nothing() {
    let (mut site, queue, epoch) = start_site();
    site.cluster.ids().for_each(|node| site.cluster.kill(node));
    set_clocks(&site, LONG_SECS);
    start_and_decide(&mut site, &[2, 3], LONG_SECS);
    let renewed = queue.watch_epoch(&site.cluster[2]);
    assert_ne!(renewed, epoch);
    start_and_decide(&mut site, &[1], LONG_SECS);
    assert_eq!(queue.watch_epoch(&site.cluster[1]), renewed);
    assert!(reports_long_stop(&site.cluster[1]));
}

#[test]
fn one_returning_node_a_lost_quorum_and_one_wrong_clock_keep_the_epochs() {
    let (mut site, queue, epoch) = start_site();
    let mut offset_secs = 0;
    for stopped in [&[1][..], &[2, 3]] {
        stopped.iter().for_each(|node| site.cluster.kill(*node));
        offset_secs += LONG_SECS;
        set_clocks(&site, offset_secs);
        start_and_decide(&mut site, stopped, offset_secs);
        assert_eq!(queue.watch_epoch(&site.cluster[stopped[0]]), epoch, "{stopped:?} have returned");
    }

    // Only a bare majority starts, so the wrong clock is one of two.
    for node in site.cluster.ids() {
        site.cluster[node].sigterm();
    }
    site.host(1).set_clock_offset(offset_secs + HOUR_SECS);
    start_and_decide(&mut site, &[1, 2], offset_secs);
    assert_eq!(queue.watch_epoch(&site.cluster[1]), epoch);
    assert!(!reports_long_stop(&site.cluster[1]));
}

/// A single node, and a session whose device knows its epoch.
struct Single {
    broker: Broker,
    host: Host,
    offset_secs: i32,
    queue: Queue,
    epoch: String,
}

impl Single {
    fn start(options: BrokerOptions) -> Self {
        let host = Host::build();
        let broker = Broker::start(host.run(options));
        wait_for_record(&broker, 0);
        let queue = Queue::create(&broker);
        let epoch = queue.watch_epoch(&broker);
        Self { broker, host, offset_secs: 0, queue, epoch }
    }

    fn pass(&mut self, secs: i32) {
        self.offset_secs += secs;
        self.host.set_clock_offset(self.offset_secs);
    }

    fn is_renewed_by_stop(&mut self, secs: i32) -> bool {
        assert_eq!(self.broker.sigterm().code, Some(0));
        self.pass(secs);
        self.start_with_new_epoch()
    }

    /// Starts the node, and returns whether the epoch has changed.
    fn start_with_new_epoch(&mut self) -> bool {
        let started_at = wall_ms(self.offset_secs);
        self.broker.start_again();
        wait_for_record(&self.broker, started_at);
        let epoch = self.queue.watch_epoch(&self.broker);
        std::mem::replace(&mut self.epoch, epoch) != self.epoch
    }
}

fn start_site() -> (Site, Queue, String) {
    let (mut site, _) = Site::start(BrokerOptions::new());
    let queue = Queue::create(&site.cluster[1]);
    let epoch = queue.watch_epoch(&site.cluster[1]);
    site.cluster.nodes().iter().for_each(|node| wait_for_record(node, 0));
    site.assert_one_state();
    (site, queue, epoch)
}

fn set_clocks(site: &Site, offset_secs: i32) {
    site.cluster.ids().for_each(|node| site.host(node).set_clock_offset(offset_secs));
}

/// Starts these nodes, and waits until each is ready and has decided.
fn start_and_decide(site: &mut Site, nodes: &[u8], offset_secs: i32) {
    let started_at = wall_ms(offset_secs);
    nodes.iter().for_each(|node| site.cluster[*node].spawn());
    for node in nodes {
        site.cluster[*node].wait_ready().unwrap();
        wait_for_record(&site.cluster[*node], started_at);
    }
}

/// A node records the time again only when it has decided, and after any renewal of the epochs.
#[track_caller]
fn wait_for_record(node: &Broker, not_before_ms: i64) {
    eventually_within(PATIENCE, "the node records the time", || {
        let text = fs::read_to_string(record_path(node)).ok()?;
        let ran_at: i64 = text.split(' ').next()?.parse().ok()?;
        (ran_at >= not_before_ms).then_some(())
    });
}

fn reports_long_stop(node: &Broker) -> bool {
    let problems = node.rest.get("/api/v1/problems").json()["problems"].take();
    problems.as_array().unwrap().iter().any(|problem| problem["kind"] == "long_stop")
}

fn record_path(node: &Broker) -> PathBuf {
    node.dir().join("data/sessions/raft-ran")
}

fn wall_ms(offset_secs: i32) -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64 + i64::from(offset_secs) * 1000
}
