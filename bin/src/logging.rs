//! Log lines: what is logged, and how it looks.
//!
//! The engine and its plugins write `log` records, which go to the same output as our own, with two corrections. They
//! log a lot about every connection at `info`, so their level is `warn` unless the operator's filter names them. Some
//! also log their whole configuration when they start, including tokens and passwords. Those records are suppressed at
//! every level.

mod journal;
mod jwt;

use std::io::{IsTerminal, Write};
use std::sync::OnceLock;

use anyhow::Context as _;
use ciqadamq_cli::LogFormat;
use ciqadamq_config::LogFilter;
use ciqadamq_core::LineBudgets;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_log::{AsLog, LogTracer};
use tracing_subscriber::layer::{Context, Filter, SubscriberExt};
use tracing_subscriber::{EnvFilter, Layer, Registry, reload};

use self::journal::Output;

/// Libraries that log a lot at `info`. Their level is `warn`, unless the operator's filter names them.
const CHATTY: &[&str] =
    &["rmqtt", "sled", "salvo", "ntex", "h2", "hyper", "reqwest", "rustify", "vaultrs", "backoff", "openraft"];

/// A record of the engine's crates that contains one of these texts may show a configuration or a credential.
const TELLTALE: &[&str] = &[
    "cfg:",
    "config:",
    "rule: Rule",
    "rule.users",
    "load_config ok",
    "GetPluginConfig",
    "token:",
    "token\"",
    "password:",
    "password\"",
    "secret\"",
];

/// The records that are suppressed as repetitions, by target and text. The raft libraries write one for each message to
/// a node that does not respond, and for each response that is no longer awaited. That is a dozen lines a second while
/// a node is down, and some at each start. Our plugins log such a problem once when it begins, and once when it ends.
const REPEATED: &[(&str, &str)] = &[
    ("handy_grpc::client", "transfer failure"),
    ("handy_grpc::client", "response stream recv failure"),
    ("rmqtt_cluster_raft", "cluster node unavailable"),
    ("rmqtt_cluster_raft::handler", "raft mailbox send error"),
    ("rmqtt_raft::raft_server", "sending wrong leader"),
    ("rmqtt_raft::raft", "Recv other raft response"),
    ("rmqtt_raft::raft", "error sending proposal"),
    ("rmqtt_raft::raft_node", "Message::Status, RaftResponse send error"),
    ("rmqtt_raft::raft_node", "error sending message after"),
    ("rmqtt_raft::raft_node", "send_wrong_leader"),
    ("openraft::core::raft_core", "A message will be ignored because vote changed"),
    ("openraft::core::raft_core", "membership_log_id changed"),
    ("openraft::core::raft_core", "timeout while confirming leadership"),
    ("openraft::core::raft_core", "while requesting vote"),
    ("openraft::raft::responder::impls", "OneshotConsumer"),
    ("openraft::replication", "RPCError"),
    ("openraft::replication", "error replication to target"),
    ("openraft::replication", "openraft::replication::ReplicationCore"),
    ("openraft::engine::handler::replication_handler", "update progress error"),
    ("openraft::engine::handler::replication_handler", "heartbeat error"),
    // Clients that connect to an IP address cause this at every handshake, which succeeds.
    ("rustls::msgs::handshake", "ignoring IP address presented as hostname"),
];

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Installs the logger; call once.
pub fn init(filter: &LogFilter, format: LogFormat) -> anyhow::Result<()> {
    let (filter, handle) = reload::Layer::new(parse(filter)?);
    FILTER.get_or_init(|| handle);
    let registry = tracing_subscriber::registry().with(filter);
    match format {
        LogFormat::Json => {
            let lines =
                tracing_subscriber::fmt::layer().json().flatten_event(true).with_writer(Output::new(|line| line));
            let lines = lines.with_filter(Fit::default());
            tracing::subscriber::set_global_default(registry.with(lines))
        }
        LogFormat::Human => {
            let lines = tracing_subscriber::fmt::layer().with_ansi(coloured()).with_writer(Output::new(OneLine));
            let lines = lines.with_filter(Fit::default());
            tracing::subscriber::set_global_default(registry.with(lines))
        }
    }
    .context("logger cannot be installed")?;
    log::set_boxed_logger(Box::new(jwt::Explaining(LogTracer::new()))).context("logger cannot be installed")?;
    log::set_max_level(LevelFilter::current().as_log());
    Ok(())
}

/// Replaces the filter of the installed logger.
pub fn set_filter(filter: &LogFilter) -> anyhow::Result<()> {
    FILTER.get().context("no logger is installed")?.reload(parse(filter)?)?;
    log::set_max_level(LevelFilter::current().as_log());
    Ok(())
}

fn parse(filter: &LogFilter) -> anyhow::Result<EnvFilter> {
    EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .parse(directives(&filter.0))
        .map_err(|error| anyhow::anyhow!("log filter `{}`: {error}", filter.0))
}

/// Whether to use colours: only on a terminal, and only if `NO_COLOR` is not set.
fn coloured() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty())
}

/// The operator's filter with the chatty libraries turned down.
fn directives(operator: &str) -> String {
    // A filter may name the connection plugin by the crate that had its code.
    let operator = operator.replace("ciqadamq_connection", "ciqadamq_broker");
    let named = |library: &str| operator.split(',').any(|directive| directive.trim().starts_with(library));
    let quiet = CHATTY.iter().filter(|library| !named(library)).map(|library| format!(",{library}=warn"));
    quiet.fold(operator.clone(), |all, one| all + &one)
}

/// Suppresses records of the engine's crates that would show a secret or that repeat one of our own, and rate-limits
/// those that clients can cause.
#[derive(Default)]
struct Fit {
    // Limits the engine's warnings and errors, because a client can cause one with each of its packets.
    engine: LineBudgets,
}

impl<S: Subscriber> Filter<S> for Fit {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn event_enabled(&self, event: &Event<'_>, _: &Context<'_, S>) -> bool {
        let mut record = Record { target: event.metadata().target().to_owned(), message: String::new() };
        event.record(&mut record);
        if shows_secret(&record.target, &record.message) || is_repeated(&record.target, &record.message) {
            return false;
        }
        let is_bounded = clients_cause(&record.target) && *event.metadata().level() <= Level::WARN;
        !is_bounded || self.engine.spend_for(&record.target).is_some()
    }
}

/// Keeps each record on one line of limited length. The engine logs a client's text unescaped, so a line break in it
/// would let the client forge a log line. Each record must arrive in a single write.
struct OneLine<W>(W);

/// The maximum length of a line, in bytes.
const LINE_MAX: usize = 8 * 1024;

impl<W: Write> Write for OneLine<W> {
    fn write(&mut self, record: &[u8]) -> std::io::Result<usize> {
        let text = record.strip_suffix(b"\n").unwrap_or(record);
        let is_fine = text.len() <= LINE_MAX && !text.iter().any(|byte| matches!(byte, b'\n' | b'\r'));
        if is_fine {
            self.0.write_all(record)?;
        } else {
            // The text is cut before escaping, which saves work, and again afterwards, because escaping makes it
            // longer.
            let text = String::from_utf8_lossy(text);
            let line = text[..text.floor_char_boundary(LINE_MAX)].replace('\r', "\\r").replace('\n', "\\n");
            let (line, mark) = match line.len() > LINE_MAX || text.len() > LINE_MAX {
                true => (&line[..line.floor_char_boundary(LINE_MAX)], "..."),
                false => (&*line, ""),
            };
            self.0.write_all(format!("{line}{mark}\n").as_bytes())?;
        }
        Ok(record.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.0.flush()
    }
}

/// Whether clients can cause records with this target. The cluster's records are exempt from the rate limit, so that
/// clients cannot crowd them out.
fn clients_cause(target: &str) -> bool {
    target.starts_with("rmqtt") && !["rmqtt_raft", "rmqtt_cluster_raft"].iter().any(|nodes| target.starts_with(nodes))
}

/// Whether the record is listed in [`REPEATED`].
fn is_repeated(target: &str, message: &str) -> bool {
    REPEATED.iter().any(|(of, text)| target == *of && message.contains(text))
}

fn shows_secret(target: &str, message: &str) -> bool {
    target.starts_with("rmqtt") && TELLTALE.iter().any(|text| message.contains(text))
}

/// Target and message, also of a record that came through the `log` facade.
struct Record {
    target: String,
    message: String,
}

impl Visit for Record {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "log.target" => self.target = value.to_owned(),
            "message" => self.message = value.to_owned(),
            _ => {}
        }
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        if field.name() == "message" {
            self.message = format!("{value:?}");
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use super::*;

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
        init(&LogFilter("info".into()), LogFormat::Human).unwrap();
        assert_eq!(log::max_level(), log::LevelFilter::Info);
        assert_eq!(LevelFilter::current(), LevelFilter::INFO);
    }

    #[test]
    fn the_engine_is_quiet_unless_the_operator_names_it() {
        assert!(directives("info").contains("rmqtt=warn"));
        assert!(directives("ciqadamq_connection=debug").starts_with("ciqadamq_broker=debug,"));
        assert!(!directives("info,rmqtt=debug").contains("rmqtt=warn"));
        assert!(!directives("rmqtt_http_api=info").contains("rmqtt=warn"));
        assert!(EnvFilter::builder().parse(directives("warn,ciqadamq=debug")).is_ok());
    }

    #[test]
    fn records_with_a_configuration_or_a_token_are_suppressed_and_others_are_not() {
        let lines = Lines::default();
        let writer = lines.clone();
        let layer = tracing_subscriber::fmt::layer().with_writer(move || writer.clone()).with_filter(Fit::default());
        let subscriber = tracing_subscriber::registry().with(layer);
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
        let subscriber = tracing_subscriber::registry().with(layer.with_filter(Fit::default()));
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
}
