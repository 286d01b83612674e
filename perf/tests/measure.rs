//! The measurements against the real binary, small: what they write, and that nothing is lost on the way.
#![allow(clippy::unwrap_used)]

mod common;

use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};

use common::{broker, cell, measure, rows};

#[test]
fn a_sweep_delivers_everything_and_draws_it() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["--subs", "4,9", "--msgs", "50", "--rate", "200", "--qos", "0,1,2", "--payload", "20"];
    measure("deliveries", &args, dir.path());
    let rows = rows(&dir.path().join("perf-results.csv"));
    // Two numbers of subscribers, three QoS levels, paced and unpaced.
    assert_eq!(rows.len(), 12);
    for row in &rows {
        assert_eq!(cell(row, "delivered"), cell(row, "expected"), "{row:?}");
        assert!(cell(row, "delivered_per_s").parse::<f64>().unwrap() > 0.0, "{row:?}");
        assert!(cell(row, "p99_ms").parse::<f64>().unwrap() >= cell(row, "p50_ms").parse::<f64>().unwrap());
    }
    // Four subscribers are two users with two devices: each of 50 messages arrives twice.
    assert_eq!(cell(&rows[0], "expected"), "100");
    let svg = fs::read_to_string(dir.path().join("perf-results.svg")).unwrap();
    for text in ["connected subscribers", "QoS 2: deliveries per second", "ciqadamq"] {
        assert!(svg.contains(text), "{text} is missing in the chart");
    }
}

#[test]
fn every_storm_scenario_is_measured() {
    let dir = tempfile::tempdir().unwrap();
    measure("storms", &["--secs", "0", "--silent", "5", "--guessers", "2"], dir.path());
    let rows = rows(&dir.path().join("perf-storms.csv"));
    let scenarios: Vec<_> = rows.iter().map(|row| cell(row, "scenario")).collect();
    assert_eq!(scenarios, ["calm", "silent", "guesses", "stalled"]);
    for row in &rows {
        assert!(cell(row, "login_p50_ms").parse::<f64>().unwrap() > 0.0, "{row:?}");
        assert!(cell(row, "message_p50_ms").parse::<f64>().unwrap() > 0.0, "{row:?}");
    }
}

#[test]
fn tls_subscribers_receive_every_message() {
    for (options, transport) in [(&["--tls"][..], "tls"), (&["--tls", "--websocket"], "websocket-tls")] {
        let dir = tempfile::tempdir().unwrap();
        measure("deliveries", &[&["--subs", "4", "--msgs", "30"], options].concat(), dir.path());
        let rows = rows(&dir.path().join("perf-results.csv"));
        assert_eq!(rows.len(), 2);
        for row in &rows {
            assert_eq!(["delivered", "transport"].map(|name| cell(row, name)), ["60", transport]);
        }
    }
}

#[test]
fn persistent_websocket_subscribers_receive_every_message() {
    let dir = tempfile::tempdir().unwrap();
    // The payload is larger than the WebSocket read buffer.
    let args = "--subs 4 --msgs 30 --qos 0,1,2 --payload 5000 --persistent --websocket --window 256";
    measure("deliveries", &args.split(' ').collect::<Vec<_>>(), dir.path());
    let rows = rows(&dir.path().join("perf-results.csv"));
    assert_eq!(rows.len(), 6);
    for row in &rows {
        let cells = ["delivered", "session", "transport", "publishers", "window"].map(|name| cell(row, name));
        assert_eq!(cells, ["60", "persistent", "websocket", "1", "256"]);
    }
}

#[test]
fn one_run_compares_persistent_with_clean_sessions() {
    let dir = tempfile::tempdir().unwrap();
    measure("deliveries", &["--subs", "4", "--msgs", "30", "--persistent", "--against-clean"], dir.path());
    let rows = rows(&dir.path().join("perf-results.csv"));
    let found: Vec<_> = rows.iter().map(|row| ["broker", "session", "delivered"].map(|name| cell(row, name))).collect();
    let persistent = ["ciqadamq", "persistent", "60"];
    let clean = ["ciqadamq-clean", "clean", "60"];
    assert_eq!(found, [persistent, persistent, clean, clean]);
}

#[test]
fn a_ramp_samples_every_workload() {
    let dir = tempfile::tempdir().unwrap();
    let args = ["--subs", "0,6", "--settle-secs", "1", "--samples", "2", "--sample-secs", "1", "--publishers", "1"];
    measure("resources", &args, dir.path());
    for workload in ["idle", "qos1", "qos2"] {
        let rows = rows(&dir.path().join(format!("perf-resources-{workload}.csv")));
        assert_eq!(rows.len(), 4, "two numbers of clients, two samples each");
        if cfg!(target_os = "linux") {
            assert!(rows.iter().all(|row| cell(row, "resident_mb").parse::<f64>().unwrap() > 1.0), "{rows:?}");
        }
        let delivers = workload != "idle";
        assert_eq!(!cell(&rows[2], "delivered_per_s").is_empty(), delivers, "{rows:?}");
        assert!(dir.path().join(format!("perf-resources-{workload}.svg")).is_file());
    }
}

#[test]
fn clients_get_in_and_subscribe_on_a_cluster() {
    let dir = tempfile::tempdir().unwrap();
    measure("connects", &["--at-once", "1,8", "--secs", "1", "--idle-secs", "1"], dir.path());
    let rows = rows(&dir.path().join("perf-connects.csv"));
    assert_eq!(rows.len(), 2);
    for row in &rows {
        let number = |name| cell(row, name).parse::<f64>().unwrap();
        assert!(number("clients") > 0.0 && number("connect_p50_ms") > 0.0, "{row:?}");
        assert!(number("with_subscribe_p50_ms") >= number("connect_p50_ms"), "{row:?}");
        assert!(number("slowest_ms") >= number("with_subscribe_p99_ms"), "{row:?}");
    }
}

/// A measurement that is ended from outside takes its broker along.
#[test]
#[cfg(target_os = "linux")]
fn no_broker_outlives_a_measurement_that_is_ended() {
    for signal in ["-TERM", "-KILL"] {
        let dir = tempfile::tempdir().unwrap();
        let mut measurement = Command::new(env!("CARGO_BIN_EXE_ciqadamq-perf"))
            .args(["deliveries", "--subs", "1", "--msgs", "100000000", "--rate", "1", "--binary"])
            .arg(broker())
            .arg("--out")
            .arg(dir.path())
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let pid = measurement.id();
        let wait = |what: &str, is_so: &dyn Fn() -> bool| {
            let began = Instant::now();
            while !is_so() {
                assert!(began.elapsed() < Duration::from_secs(60), "{signal}: {what}");
                std::thread::sleep(Duration::from_millis(20));
            }
        };
        let children = || fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
        wait("no broker is started", &|| !children().is_empty());
        let broker = children().trim().to_owned();
        // A bare Debian has only the shell's own `kill`.
        assert!(Command::new("sh").args(["-c", &format!("kill {signal} {pid}")]).status().unwrap().success());
        assert!(!measurement.wait().unwrap().success());
        wait("the broker lives on", &|| {
            let stat = fs::read_to_string(format!("/proc/{broker}/stat")).unwrap_or_default();
            stat.is_empty() || stat.contains(") Z ")
        });
    }
}

#[test]
fn what_cannot_be_measured_is_refused_with_the_reason() {
    let run = |args: &[&str]| {
        let output = Command::new(env!("CARGO_BIN_EXE_ciqadamq-perf")).args(args).env_clear().output().unwrap();
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    };
    assert!(run(&["deliveries", "--payload", "3"]).contains("--payload"));
    assert!(run(&["deliveries", "--window", "0"]).contains("--window"));
    assert!(run(&["deliveries", "--only-peers"]).contains("--external"));
    assert!(run(&["deliveries", "--websocket", "--peer", "rabbitmq"]).contains("--websocket"));
    assert!(run(&["deliveries", "--subs", "0"]).contains("--subs"));
    assert!(run(&["deliveries", "--binary", "/nowhere/ciqadamq"]).contains("/nowhere/ciqadamq"));
    assert!(run(&["resources", "--subs", "9,3"]).contains("rise"));
    assert!(run(&["deliveries", "--only-peers", "--peer", "rabbitmq", "--qos", "2"]).contains("--qos"));
}
