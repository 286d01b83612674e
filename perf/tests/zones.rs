//! `perf zones` against the real binary. This test checks what it reports, and no speed.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

mod common;

use common::{cell, measure, rows};

#[test]
fn nodes_in_zones_are_measured_with_the_round_trip_and_the_sync_time() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().to_str().unwrap();
    let rows_args = ["--rows", "idle,quiet,resume,steady,burst,failover", "--secs", "1", "--failovers", "1"];
    let event_args = ["--events", "stop-leader", "--log-mb", "2", "--rate", "200", "--runs", "1"];
    let args = [&["--round-trip-ms", "4", "--data", data][..], &rows_args, &event_args].concat();
    measure("zones", &args, dir.path());
    let runs = rows(&dir.path().join("perf-zones-runs.csv"));
    let rows = rows(&dir.path().join("perf-zones.csv"));
    let value = |figure: &str| {
        let row = rows.iter().find(|row| cell(row, "figure") == figure).unwrap_or_else(|| panic!("no `{figure}`"));
        cell(row, "value").parse::<f64>().unwrap()
    };
    assert!(value("round_trip_ms") >= 4.0);
    assert!(value("sync_ms") >= 2.0);
    // A commit needs a round trip and a sync.
    for figure in ["quiet_puback_ms", "steady_puback_ms", "burst_puback_ms", "failover_ms"] {
        assert!(value(figure) >= 6.0, "{figure}");
    }
    for figure in ["quiet_delivery_ms", "burst_per_s", "burst_login_ms", "resume_suback_ms", "idle_cpu_percent"] {
        assert!(value(figure) > 0.0, "{figure}");
    }
    assert!(rows.iter().any(|row| cell(row, "figure") == "elections"));
    assert_eq!(value("stop-leader_2mb_runs"), 1.0);
    for figure in ["publish_ms", "login_ms", "moved_login_ms", "late_resume_ms", "subscription_ms", "return_ms"] {
        let run = runs.iter().find(|run| cell(run, "figure") == figure).unwrap();
        let wait: f64 = cell(run, "value").parse().unwrap();
        assert!(wait >= 6.0, "{figure}");
        assert_eq!(value(&format!("stop-leader_2mb_{figure}")), wait);
    }
}
