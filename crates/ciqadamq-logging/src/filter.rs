//! Turns the operator's log filter into the one that applies.

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Libraries that log a lot at `info`. Their level is `warn`, unless the operator's filter names them.
const CHATTY: &[&str] =
    &["rmqtt", "sled", "salvo", "ntex", "h2", "hyper", "reqwest", "rustify", "vaultrs", "backoff", "openraft"];

pub(crate) fn parse(filter: &str) -> anyhow::Result<EnvFilter> {
    EnvFilter::builder()
        .with_default_directive(LevelFilter::INFO.into())
        .parse(directives(filter))
        .map_err(|error| anyhow::anyhow!("log filter `{filter}`: {error}"))
}

/// The operator's filter with the chatty libraries turned down.
pub(crate) fn directives(operator: &str) -> String {
    let named = |library: &str| operator.split(',').any(|directive| directive.trim().starts_with(library));
    let quiet = CHATTY.iter().filter(|library| !named(library)).map(|library| format!(",{library}=warn"));
    quiet.fold(operator.to_owned(), |all, one| all + &one)
}
