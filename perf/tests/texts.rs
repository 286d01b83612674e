//! `perf texts` against the real binary. This test checks what it reports, and no speed.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used)]

mod common;

use common::{cell, measure, rows};

#[test]
fn texts_pass_through_an_http_group_and_an_mqtt_worker() {
    let dir = tempfile::tempdir().unwrap();
    let options = "--users 10 --large-room 10 --small-room 5 --audiences private,large-room \
                   --secs 1 --busy-secs 1 --backend-ms 10";
    measure("texts", &options.split_whitespace().collect::<Vec<_>>(), dir.path());
    let rows = rows(&dir.path().join("perf-texts.csv"));
    let value = |wanted: [&str; 3]| {
        let row = rows.iter().find(|row| ["broker", "scenario", "figure"].map(|name| cell(row, name)) == wanted);
        cell(row.unwrap_or_else(|| panic!("no {wanted:?}")), "value").parse::<f64>().unwrap()
    };
    // The text, and an event for each member. The backend ignores the receipts of the four who are online.
    assert_eq!(value(["single", "large_room", "requests"]), 11.0);
    assert_eq!(value(["single", "large_room", "ignored_requests"]), 4.0);
    assert_eq!(value(["single", "private", "api_calls"]), 1.4);
    assert!(value(["batches", "large_room", "requests"]) < 11.0);
    for variant in ["batches", "wide", "single"] {
        for audience in ["private", "large_room"] {
            let ratio = value([variant, audience, "cpu_ms"]) / value(["worker", audience, "cpu_ms"]);
            assert!((value([variant, audience, "cpu_ratio"]) - ratio).abs() < 0.01, "{variant}, {audience}");
            assert!(value([variant, audience, "syncs"]) > 0.0, "{variant}, {audience}");
            assert!(value([variant, audience, "texts_per_s"]) > 0.0, "{variant}, {audience}");
        }
        assert!(value([variant, "quiet", "delivery_ms"]) >= 10.0, "{variant}: the backend waits for the text");
        assert!(value([variant, "busy_room", "push_ms"]) >= 20.0, "{variant}: it waits for the push too");
    }
}
