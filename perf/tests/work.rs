//! `perf work` against the real binary. This test checks what it reports, and no speed.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

mod common;

use common::{cell, measure, rows};

#[test]
fn work_queues_and_keys_are_compared_with_a_plain_group() {
    let dir = tempfile::tempdir().unwrap();
    measure("work", &["--rounds", "1", "--secs", "2", "--senders", "10", "--messages", "1000"], dir.path());
    let rows = rows(&dir.path().join("perf-work.csv"));
    let value = |wanted: [&str; 3]| {
        let row = rows.iter().find(|row| ["scenario", "broker", "figure"].map(|name| cell(row, name)) == wanted);
        cell(row.unwrap_or_else(|| panic!("no {wanted:?}")), "value").parse::<f64>().unwrap()
    };
    for (scenario, variant) in [("senders", "work-queue"), ("backlog", "work-queue"), ("keys", "keys")] {
        let ratio = value([scenario, variant, "messages_per_s"]) / value([scenario, "plain", "messages_per_s"]);
        assert!((value([scenario, variant, "rate_ratio"]) - ratio).abs() < 0.01, "{scenario}");
        assert!(value([scenario, variant, "cpu_us"]) > 0.0, "{scenario}");
    }
    assert!(value(["backlog", "work-queue", "peak_mb"]) > 0.0);
    assert!(value(["key_memory", "keys", "added_bytes_each"]).is_finite());
    assert!(value(["broken", "work-queue", "broken_percent"]) > 0.0);
    let repair = |figure| value(["repair", "work-queue", figure]);
    assert!(repair("after_stop_s") >= 0.1 && repair("after_failures_s") >= 0.1);
    let http = |figure| value(["http", "http-group", figure]);
    assert!((http("allowed_ratio") - http("messages_per_s") / 800.0).abs() < 0.01);
    assert!(http("backend_ms") >= 20.0);
    assert!((1.0..=10.0).contains(&http("peak_requests")), "each sender has at most one request");
}
