//! Turns the operator's log filter into the one that applies.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Libraries that log a lot at `info`. Their level is `warn`, unless the operator's filter names them.
const CHATTY: &[&str] =
    &["rmqtt", "sled", "salvo", "ntex", "h2", "hyper", "reqwest", "rustify", "vaultrs", "backoff", "openraft"];

/// The targets whose code has moved since a release. A filter may still use the earlier name.
const MOVED: &[(&str, &str)] = &[
    ("ciqadamq_connection", "ciqadamq_broker"),
    ("ciqadamq::certificates", "ciqadamq_certificates"),
    ("ciqadamq_cluster::formation", "ciqadamq_cluster::raft_plugin::formation"),
    ("ciqadamq_cluster::introduction", "ciqadamq_cluster::raft_plugin::introduction"),
    ("ciqadamq_cluster::leader_search", "ciqadamq_cluster::raft_plugin::leader_search"),
    ("ciqadamq_cluster::member", "ciqadamq_cluster::raft_plugin::supervision"),
    ("ciqadamq_cluster::nodelay", "ciqadamq_cluster::raft_plugin::nodelay"),
    ("ciqadamq_cluster::raft_guard", "ciqadamq_cluster::raft_plugin::raft_guard"),
    ("ciqadamq_cluster::routes::reconcile", "ciqadamq_cluster::raft_plugin::reconcile"),
    ("ciqadamq_cluster::voters", "ciqadamq_cluster::raft_plugin::voters"),
];

pub(crate) fn parse(filter: &str) -> anyhow::Result<EnvFilter> {
    EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .parse(directives(filter))
        .map_err(|error| anyhow::anyhow!("log filter `{filter}`: {error}"))
}

/// The operator's filter with the chatty libraries turned down.
pub(crate) fn directives(operator: &str) -> String {
    let operator = MOVED.iter().fold(operator.to_owned(), |filter, (earlier, now)| filter.replace(earlier, now));
    let named = |library: &str| operator.split(',').any(|directive| directive.trim().starts_with(library));
    let quiet = CHATTY.iter().filter(|library| !named(library)).map(|library| format!(",{library}=warn"));
    quiet.fold(operator.clone(), |all, one| all + &one)
}
