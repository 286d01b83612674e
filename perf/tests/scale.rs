//! `perf scale` against the real binary, with few sessions. These tests check what it reports, and no speed.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

mod common;

use std::fs;
use std::path::Path;
use std::process::Command;

use common::{broker, cell, measure, rows};

/// Runs the task, and returns `broker scenario figure` with the value of each row.
fn figures(args: &str, dir: &Path) -> Vec<(String, f64)> {
    measure("scale", &args.split(' ').collect::<Vec<_>>(), dir);
    let figure = |row: &Vec<_>| {
        let name = ["broker", "scenario", "figure"].map(|column| cell(row, column)).join(" ");
        (name, cell(row, "value").parse().unwrap())
    };
    rows(&dir.join("perf-scale.csv")).iter().map(figure).collect()
}

/// Runs the scenario `memory`, expects a failure, and returns its text.
fn failure(args: &str, more: &[&str], dir: &Path) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ciqadamq-perf"));
    command.args(["scale", "--scenarios", "memory", "--settle-secs", "0"]).args(args.split(' ')).args(more);
    let output = command.arg("--binary").arg(broker()).arg("--out").arg(dir).output().unwrap();
    assert!(!output.status.success());
    String::from_utf8_lossy(&output.stderr).into_owned()
}

fn value(figures: &[(String, f64)], name: &str) -> f64 {
    figures.iter().find(|(found, _)| found == name).unwrap_or_else(|| panic!("no `{name}` in {figures:?}")).1
}

#[test]
fn every_scenario_with_offline_sessions_is_measured_and_drawn() {
    let dir = tempfile::tempdir().unwrap();
    let args = "--sessions 20 --broadcasts 5 --settle-secs 0 --mqtt checkpoint_bytes=1000000 \
                --scenarios memory,scrape,presence,snapshot,backup,restart,broadcast,burst,expiry";
    let figures = figures(args, dir.path());
    let value = |name: &str| value(&figures, &format!("ciqadamq {name}"));
    for scenario in ["quiet", "scrape", "snapshot", "backup", "burst", "expiry"] {
        assert!(value(&format!("{scenario} longest_wait_ms")) > 0.0, "{scenario}");
    }
    for name in ["memory resident_mb", "memory disk_mb", "backup file_mb", "restart after_broadcasts_s"] {
        assert!(value(name) > 0.0, "{name}");
    }
    assert_eq!(value("broadcast broadcasts"), 10.0);
    // Five private messages, five single QoS 1 broadcasts and the burst.
    assert_eq!(value("check messages_received"), 110.0);
    let svg = fs::read_to_string(dir.path().join("perf-scale.svg")).unwrap();
    assert!(svg.contains("CPU time of a QoS 1 broadcast"));
}

#[test]
fn a_node_that_catches_up_from_a_snapshot_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    let args = "--sessions 21x3 --settle-secs 0 --mqtt checkpoint_bytes=1000000 --scenarios catch-up";
    let figures = figures(args, dir.path());
    for name in ["catch_up before_mb", "catch_up duration_s", "catch_up peak_mb"] {
        assert!(value(&figures, &format!("ciqadamq {name}")) > 0.0, "{name}");
    }
    assert_eq!(value(&figures, "ciqadamq check messages_received"), 5.0);
}

#[test]
fn a_baseline_gets_only_small_sizes_and_none_of_our_settings() {
    let dir = tempfile::tempdir().unwrap();
    let args = "--sessions 3,9 --baseline-max 3 --mqtt no_such_key=1";
    let error = failure(args, &["--baseline", broker().to_str().unwrap()], dir.path());
    assert!(error.contains("no_such_key"), "{error}");
    let rows = rows(&dir.path().join("perf-scale.csv"));
    let sizes = rows.iter().filter(|row| cell(row, "figure") == "resident_mb");
    let measured: Vec<_> = sizes.map(|row| [cell(row, "broker"), cell(row, "sessions")]).collect();
    assert_eq!(measured, [["baseline", "3"]]);
}

#[test]
fn devices_get_every_broadcast_across_a_failover() {
    let dir = tempfile::tempdir().unwrap();
    let figures = figures("--scenarios failover --online 10 --env ARGON2_M_COST=8", dir.path());
    assert_eq!(value(&figures, "ciqadamq failover delivered"), 250.0);
    for name in ["old_node logins_per_s", "failover logins_per_s", "failover chat_messages"] {
        assert!(value(&figures, &format!("ciqadamq {name}")) > 0.0, "{name}");
    }
}

#[test]
fn a_broker_that_loses_sessions_fails_the_run_and_keeps_its_figures() {
    let dir = tempfile::tempdir().unwrap();
    let error = failure("--sessions 3 --mqtt session_expiry_secs=0", &[], dir.path());
    assert!(error.contains("has lost its session"), "{error}");
    assert!(rows(&dir.path().join("perf-scale.csv")).iter().any(|row| cell(row, "figure") == "resident_mb"));
}

#[test]
fn a_small_rehearsal_loses_nothing_and_refuses_the_flood() {
    let dir = tempfile::tempdir().unwrap();
    let args = "--users 40 --messages 5 --rate 100 --wide-messages 0 --fleet-messages 10100";
    measure("rehearsal", &args.split(' ').collect::<Vec<_>>(), dir.path());
    let rows = rows(&dir.path().join("perf-rehearsal.csv"));
    let figure = |name: &str| cell(rows.iter().find(|row| cell(row, "figure") == name).unwrap(), "value");
    assert_eq!(["greedy_accepted", "arrived", "reported"].map(figure), ["10000", "200", "200"]);
    assert_eq!(figure("fleet_arrived"), "10100");
}

#[test]
fn a_list_stores_and_replicates_its_payload_once() {
    let dir = tempfile::tempdir().unwrap();
    measure("rooms", &["--members", "50", "--messages", "5"], dir.path());
    let rows = rows(&dir.path().join("perf-rooms.csv"));
    let figure = |scenario: &str, name: &str| {
        let row = rows.iter().find(|row| [cell(row, "scenario"), cell(row, "figure")] == [scenario, name]);
        cell(row.unwrap(), "value").parse::<f64>().unwrap()
    };
    assert!(figure("separate", "stored_kb") > 100.0 && figure("list", "stored_kb") < 10.0);
    assert_eq!((figure("list_larger_payload", "stored_kb") - figure("list", "stored_kb")).round(), 18.0);
    assert!(figure("list", "to_follower_kb") < figure("separate", "to_follower_kb") / 2.0);
    assert!(figure("busy_room", "chat_messages") > 0.0);
}

#[test]
fn a_small_store_survives_an_absence_a_lost_disk_and_a_purge() {
    let dir = tempfile::tempdir().unwrap();
    measure("storage", &["--stored-mb", "2", "--rate", "100", "--away-secs", "1"], dir.path());
    let rows = rows(&dir.path().join("perf-storage.csv"));
    let figure = |name: &str| cell(rows.iter().rfind(|row| cell(row, "figure") == name).unwrap(), "value");
    assert!(figure("received_mb").parse::<f64>().unwrap() >= 2.0);
    assert!(figure("arrived").parse::<usize>().unwrap() > 180);
}
