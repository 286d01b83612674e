//! Turns the operator's log filter into the one that applies.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Libraries that log a lot at `info`. Their level is `warn`, unless the operator's filter names them.
const CHATTY: &[&str] =
    &["rmqtt", "sled", "salvo", "ntex", "h2", "hyper", "reqwest", "rustify", "vaultrs", "backoff", "openraft"];

/// The targets whose code has moved since a release. A filter may still use the earlier name. A module stands before
/// its parent.
const MOVED: &[(&str, &str)] = &[
    ("ciqadamq_connection::replica::discards", "ciqadamq_broker::base::limits::discards"),
    ("ciqadamq_connection::sessions::replay", "ciqadamq_broker::delivery::replay"),
    ("ciqadamq_connection::sessions::subscriptions", "ciqadamq_broker::delivery::subscriptions"),
    ("ciqadamq_connection::cluster::calls", "ciqadamq_broker::engine::calls"),
    ("ciqadamq_connection::engine::client_events", "ciqadamq_broker::front::login::client_events"),
    ("ciqadamq_connection::engine::plugin_acl", "ciqadamq_broker::sessions::access::plugin_acl"),
    ("ciqadamq_connection::env", "ciqadamq_broker::base::env"),
    ("ciqadamq_connection::recorder", "ciqadamq_broker::base::recorder"),
    ("ciqadamq_connection::access", "ciqadamq_broker::sessions::access"),
    ("ciqadamq_connection::accounts", "ciqadamq_broker::sessions::accounts"),
    ("ciqadamq_connection::cluster", "ciqadamq_broker::delivery::cluster"),
    ("ciqadamq_connection::amqp", "ciqadamq_broker::front::amqp"),
    ("ciqadamq_connection::bridges", "ciqadamq_broker::front::bridges"),
    ("ciqadamq_connection::broker", "ciqadamq_broker::front::broker"),
    ("ciqadamq_connection::login", "ciqadamq_broker::front::login"),
    ("ciqadamq_connection::mqtt", "ciqadamq_broker::front::mqtt"),
    ("ciqadamq_connection::plugin", "ciqadamq_broker::engine::plugin"),
    ("ciqadamq_connection::store", "ciqadamq_broker::engine::store"),
    ("ciqadamq_connection::connections", "ciqadamq_broker::admin::connections"),
    ("ciqadamq_connection::monitor", "ciqadamq_broker::admin::monitor"),
    ("ciqadamq_connection::operations", "ciqadamq_broker::admin::operations"),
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
