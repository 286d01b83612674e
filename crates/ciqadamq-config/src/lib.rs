//! The broker's configuration: read, checked, and translated into the settings of each plugin.
//!
//! [`load`] reports every problem at once, each with its place and remedy. It opens no store and no socket, so it is
//! safe beside a running broker.
//!
//! This crate is a part of the `ciqadamq` program. Its items are wiring and may change in any release; the keys and
//! environment variables are the stable interface.

mod agreement;
pub mod capacity;
pub mod data_directory;
pub mod official;
pub mod plugins;
pub mod production;
pub mod quotas;
pub mod reload;
pub mod settings;
mod system_limits;
pub mod thresholds;
mod values;

pub use agreement::SharedSettings;
pub use system_limits::{connection_limit, lowered_alarm, memory_limit};
pub use values::{
    CertificateFile, Config, Durability, FILE_BYTES_MAX, Loaded, LogFilter, Mqtt, Overrides, PeerRefusal, PeerTrust,
    Problems, SecretsProvider, Source, changed_keys, effective, effective_with_sources, parse_size, preset, salvage,
    show_large_size, show_secs, sizing, variables,
};

/// Reads and checks the configuration, the files that it names, and the settings of the official plugins.
pub fn load(overrides: &Overrides) -> Result<Loaded, Problems> {
    values::load(overrides, &official::names(), inspect).map(with_warnings)
}

/// Like [`load`], but also fails for a problem that stops only a bridge, and with which a node starts.
pub fn load_strictly(overrides: &Overrides) -> Result<Loaded, Problems> {
    let inspect_all = |config: &Config| {
        let found = inspect(config);
        #[cfg(feature = "bridge-kafka")]
        let found = [found, official::kafka_properties(config)].concat();
        found
    };
    values::load(overrides, &official::names(), inspect_all).map(with_warnings)
}

/// Reads and checks only the values. A command that talks to a running node may be unable to read the node's files.
pub fn load_values(overrides: &Overrides) -> Result<Loaded, Problems> {
    values::load_values(overrides, &official::names())
}

/// Reads and checks a text, which no environment variable overrides.
pub fn from_text(text: &str) -> Result<Config, Problems> {
    values::from_text(text, &official::names())
}

#[cfg(doctest)]
#[doc = include_str!("../../../docs/writing-a-plugin.md")]
struct WritingAPlugin;

fn with_warnings(mut loaded: Loaded) -> Loaded {
    loaded.warnings.extend(official::warnings(&loaded.config));
    loaded.warnings.extend(system_limits::warnings(&loaded.config));
    loaded
}

/// The problems that only the code that uses a setting can detect.
fn inspect(config: &Config) -> Vec<(&'static str, String)> {
    let mut found = official::check(config);
    found.extend(settings::secrets_problem(config));
    found.extend(settings::auth_http_problem(config));
    found.extend(settings::oidc_problem(config));
    found.extend(settings::http_group_problems(config));
    found
}
