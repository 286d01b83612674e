//! The records of other libraries that are suppressed or rate-limited, whatever the filter says.

use ciqadamq_core::LineBudgets;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::layer::{Context, Filter};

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

/// Suppresses records of the engine's crates that would show a secret or that repeat one of our own, and rate-limits
/// those that clients can cause.
#[derive(Default)]
pub(crate) struct Fit {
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

/// Whether clients can cause records with this target. The cluster's records are exempt from the rate limit, so that
/// clients cannot crowd them out.
pub(crate) fn clients_cause(target: &str) -> bool {
    target.starts_with("rmqtt") && !["rmqtt_raft", "rmqtt_cluster_raft"].iter().any(|nodes| target.starts_with(nodes))
}

/// Whether the record is listed in [`REPEATED`].
pub(crate) fn is_repeated(target: &str, message: &str) -> bool {
    REPEATED.iter().any(|(of, text)| target == *of && message.contains(text))
}

pub(crate) fn shows_secret(target: &str, message: &str) -> bool {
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
