//! `status` reports a last backup that is older than `backup_max_age_secs`.

use std::fs::{self, File};

use ciqadamq_tests::{Broker, BrokerOptions, Cluster, Host, eventually};

const KEY: &str = "backup_max_age_secs";
const HOUR: i32 = 3600;

/// A single node takes the time from its wall clock only when it starts.
fn restart_at_hour(broker: &mut Broker, host: &Host, hour: i32) {
    broker.sigterm();
    host.set_clock_offset(hour * HOUR);
    broker.start_again();
}

#[track_caller]
fn expect_report(node: &Broker, text: &str) {
    let problem = node.rest.wait_for_problem("old_backup", "");
    assert!(problem["cause"].as_str().unwrap().contains(text) && problem["severity"] == "warning", "{problem}");
}

/// Waits for the node's first review, which stores the time from which it counts.
fn wait_for_record(node: &Broker) {
    eventually("the node has a record", || node.dir().join("data/last-backup").exists().then_some(()));
}

fn is_reported(node: &Broker) -> bool {
    node.rest.get("/api/v1/problems").text().contains("old_backup")
}

#[test]
fn a_missed_backup_is_reported_across_restarts_until_one_is_stored() {
    let host = Host::build();
    let mut broker = Broker::start(host.run(BrokerOptions::new().set(KEY, "26h")));
    wait_for_record(&broker);
    restart_at_hour(&mut broker, &host, 25);
    assert!(!is_reported(&broker));
    restart_at_hour(&mut broker, &host, 27);
    expect_report(&broker, "no backup was completed in the 27.0 h");
    eventually("the metric has the problem", || {
        (broker.rest.metric("ciqadamq_problems", &["old_backup", "warning"]) == 1.0).then_some(())
    });

    // The node has sent all of this backup, but the command could not store it.
    let mut to_full_disk = ciqadamq_tests::command(broker.dir());
    to_full_disk.args(["--config", "ciqadamq.toml", "backup", "-"]);
    let failed = to_full_disk.stdout(File::create("/dev/full").unwrap()).output().unwrap();
    assert!(String::from_utf8_lossy(&failed.stderr).contains("the backup is incomplete"), "{failed:?}");
    assert!(is_reported(&broker));

    assert!(!broker.cli("backup saved", 0).contains("warning"));
    assert!(!is_reported(&broker));
    restart_at_hour(&mut broker, &host, 54);
    expect_report(&broker, "the last backup is 27.0 h old");

    broker.reload(&[("26h", "30h")], "configuration reloaded");
    eventually("the report ends", || (!is_reported(&broker)).then_some(()));
    assert!(!broker.rest.get("/ready").text().contains("restart"));
}

#[test]
fn a_restore_counts_as_a_backup_however_long_the_node_has_waited_for_it() {
    let old = Broker::start_default();
    old.user("ann");
    old.cli("backup saved", 0);

    let host = Host::build();
    let mut new = Broker::start(host.run(BrokerOptions::new().set(KEY, "26h")));
    wait_for_record(&new);
    restart_at_hour(&mut new, &host, 27);
    expect_report(&new, "no backup");
    fs::copy(old.dir().join("saved"), new.dir().join("saved")).unwrap();
    new.cli("restore saved", 0);
    assert!(!is_reported(&new));
}

#[test]
fn a_backup_through_any_node_counts_also_for_a_node_that_was_down() {
    let mut cluster = Cluster::start_lean(3, |_| BrokerOptions::new().set(KEY, "1s"));
    expect_report(&cluster[1], "no backup");
    assert_eq!(cluster[2].cli("status", 1).matches("old_backup: ").count(), 1);

    cluster.kill(3);
    eventually("the others take a backup", || {
        cluster[1].run(&["--config", "ciqadamq.toml", "backup", "saved"]).status.success().then_some(())
    });
    cluster.kill(1);
    cluster[3].start_again();
    let report = eventually("node 3 reports", || {
        let reason = cluster[3].rest.get("/ready").json()["reasons"]["backup"].take();
        reason.as_str().map(str::to_owned)
    });
    assert!(report.starts_with("the last backup is"), "{report}");
}
