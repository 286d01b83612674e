#![allow(clippy::unwrap_used)]

use std::io::Write;
use std::sync::{Arc, Mutex};

use tracing_subscriber::layer::Layered;

use super::*;
use crate::filter::directives;
use crate::one_line::LINE_MAX;
use crate::suppression::{clients_cause, is_repeated, shows_secret};

#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<u8>>>);

impl Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().unwrap().extend_from_slice(bytes);
        Ok(bytes.len())
    }
    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// The maximum level is that of all subscribers in the process, so none may exceed the one that another test expects.
fn registry() -> Layered<LevelFilter, Registry> {
    tracing_subscriber::registry().with(LevelFilter::INFO)
}

#[test]
fn repeated_raft_records_are_recognised_by_target_and_text() {
    assert!(is_repeated("rmqtt_cluster_raft", "cluster node unavailable(3), node status"));
    assert!(is_repeated("openraft::replication", "RPCError err=Timeout"));
    assert!(!is_repeated("rmqtt::session", "phone Message::Subscribes, subscribe failed"));
    assert!(!is_repeated("ciqadamq::serve", "RPCError err=Timeout"));
}

/// The engine has a `debug` record at every step of a message: each must cost one comparison and no more.
#[test]
fn debug_records_are_disabled_by_the_global_maximum_level() {
    init("info", Format::Human, false).unwrap();
    assert_eq!(log::max_level(), log::LevelFilter::Info);
    assert_eq!(LevelFilter::current(), LevelFilter::INFO);
}

#[test]
fn the_engine_is_quiet_unless_the_operator_names_it() {
    assert!(directives("info").contains("rmqtt=warn"));
    assert!(!directives("info,rmqtt=debug").contains("rmqtt=warn"));
    assert!(!directives("rmqtt_http_api=info").contains("rmqtt=warn"));
    assert!(EnvFilter::builder().parse(directives("warn,ciqadamq=debug")).is_ok());
}

#[test]
fn records_with_a_configuration_or_a_token_are_suppressed_and_others_are_not() {
    let lines = Lines::default();
    let writer = lines.clone();
    let layer = tracing_subscriber::fmt::layer().with_writer(move || writer.clone()).with_filter(Fit::default());
    let subscriber = registry().with(layer);
    tracing::subscriber::with_default(subscriber, || {
        tracing::info!(target: "rmqtt_http_api", "rmqtt-http-api HttpApiPlugin cfg: {:?}", "hunter2");
        tracing::warn!(target: "rmqtt_auth_jwt", "c1 token:hunter2, error: expired");
        tracing::info!(target: "rmqtt_retainer", "rmqtt-retainer init");
        tracing::info!(target: "ciqadamq_auth", "token file written");
    });
    let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
    assert!(!text.contains("hunter2"), "{text}");
    assert!(text.contains("rmqtt-retainer init") && text.contains("token file written"), "{text}");
}

#[test]
fn a_client_can_neither_forge_a_line_nor_flood_the_log() {
    let lines = Lines::default();
    let writer = lines.clone();
    let layer = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(move || OneLine(writer.clone()));
    let subscriber = registry().with(layer.with_filter(Fit::default()));
    let since = std::time::Instant::now();
    tracing::subscriber::with_default(subscriber, || {
        for n in 0..1000 {
            tracing::warn!(target: "rmqtt::session", "{n} malformed\n2026 INFO forged{}", "x".repeat(60_000));
        }
        tracing::warn!(target: "ciqadamq_auth", "ours");
    });
    let text = String::from_utf8(lines.0.lock().unwrap().clone()).unwrap();
    let engine = text.lines().filter(|line| line.contains("malformed")).count();
    let most = 20 * (since.elapsed().as_secs() as usize + 1);
    assert!((1..=most).contains(&engine), "{engine} lines, {most} at most");
    assert!(text.lines().all(|line| line.len() <= LINE_MAX + 3 && !line.starts_with("2026 INFO")), "a forged line");
    assert!(text.contains("ours"));
}

#[test]
fn a_record_of_the_log_facade_is_judged_by_its_own_target() {
    assert!(clients_cause("rmqtt::session") && clients_cause("rmqtt_retainer"));
    assert!(!clients_cause("rmqtt_raft::raft_node") && !clients_cause("ciqadamq_auth"));
    assert!(is_repeated("rmqtt_raft::raft_node", "error sending message after 0/0 retries: Elapsed"));
    assert!(!is_repeated("rmqtt_raft::raft_node", "step error, ..."));
    assert!(!is_repeated("ciqadamq_cluster", "error sending message after"));
    assert!(shows_secret("rmqtt_bridge_egress_mqtt", "BridgeMqttEgressPlugin cfg: Bridge { password }"));
    assert!(!shows_secret("rmqtt::v3", "c1 Connection Refused, handshake error"));
}
