//! `perf-zones` against the real binary. This test checks what it reports, and no speed.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

mod common;

use common::{cell, measure, rows};

#[test]
fn nodes_in_zones_are_measured_with_the_round_trip_and_the_sync_time() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().to_str().unwrap();
    measure("perf-zones", &["--round-trip-ms", "4", "--secs", "1", "--failovers", "1", "--data", data], dir.path());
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
}
