//! Reads the configuration. Its layers are the defaults, a preset, an included file, the file itself, the environment
//! and the command line. Each overrides those before it.
//!
//! All problems are reported together, each with its place and remedy. A node does not start if there is any. Reading
//! and checking are pure (`read`, `checks`); only [`load`], `include`, `files`, `layout` and `certificates` look at the disk.

mod api_tokens;
mod auth_http;
mod certificates;
mod checks;
mod cluster;
mod duration;
mod error;
mod files;
mod http_groups;
mod include;
pub(crate) mod keys;
mod kinds;
mod layout;
mod model;
mod oidc;
mod peer_trust;
pub mod preset;
mod print;
mod problem;
mod production;
mod read;
#[cfg(test)]
mod reference;
mod salvage;
mod size;
pub mod sizing;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::path::{Path, PathBuf};

pub(crate) use auth_http::AUTH_HTTP_PLUGIN;
pub use auth_http::HttpMethod;
pub use certificates::CertificateFile;
pub(crate) use checks::{OTHER_AUTHENTICATION, OWN_PLUGINS};
pub(crate) use cluster::ROUTING_PLUGIN;
pub use duration::show_secs;
pub use files::{FILE_BYTES_MAX, Source};
pub(crate) use http_groups::HTTP_GROUPS;
pub use http_groups::HttpGroup;
pub use keys::{changed_keys, variables};
#[cfg(feature = "vault")]
pub use model::VaultAuth;
pub use model::{Config, Durability, LogFilter, Mqtt, OnDeny, RetainFor, SecretsProvider};
pub use peer_trust::{PeerRefusal, PeerTrust};
pub use print::{effective, effective_with_sources};
pub use problem::{Place, Problem, Problems};
pub use salvage::salvage;
pub use size::{parse_size, show_large_size};

use include::Files;
use read::{File, Places, Reading};

/// What the command line says about the configuration.
#[derive(Debug, Clone, Default)]
pub struct Overrides {
    /// `--config`
    pub file: Option<PathBuf>,
    /// `--enable`
    pub enable: Vec<String>,
    /// `--disable`
    pub disable: Vec<String>,
}

/// A configuration without problems.
#[derive(Debug, Clone)]
pub struct Loaded {
    /// The values.
    pub config: Config,
    /// The file that was read.
    pub source: Source,
    /// The origin of each value that is not a default.
    pub places: Places,
    /// Settings that are allowed but doubtful. The broker logs them when it starts.
    pub warnings: Vec<String>,
}

/// Further checks, which may read files. They return each problem with its key.
pub(crate) type Inspect = fn(&Config) -> Vec<(&'static str, String)>;

/// Reads and checks everything. `official` are the names of the official plugins that are compiled in; `inspect` looks
/// at their settings.
pub fn load(overrides: &Overrides, official: &[&str], inspect: Inspect) -> Result<Loaded, Problems> {
    let (mut reading, source) = read_all(overrides, official, |name| std::env::var_os(name));
    let known: Vec<&str> = OWN_PLUGINS.iter().map(|(name, _)| *name).chain(official.iter().copied()).collect();
    let mut warnings = Vec::from_iter(layout::follow_stored_data(&mut reading.config.db));
    warnings.extend(files::check(&mut reading, &known));
    for (key, text) in inspect(&reading.config) {
        reading.complain(key, text);
    }
    warnings.extend(odd(&reading));
    finish(reading, source, warnings)
}

/// Reads and checks only the values. A command that talks to a running node may be unable to read the node's files.
pub(crate) fn load_values(overrides: &Overrides, official: &[&str]) -> Result<Loaded, Problems> {
    let (mut reading, source) = read_all(overrides, official, |name| std::env::var_os(name));
    layout::follow_stored_data(&mut reading.config.db);
    finish(reading, source, Vec::new())
}

/// Reads and checks a text alone: no environment, no command line, no disk.
pub fn from_text(text: &str, official: &[&str]) -> Result<Config, Problems> {
    let mut reading = Reading::of(&[File { path: "c.toml".into(), text: text.into() }], |_| None);
    if reading.config.include.is_some() {
        reading.complain(include::KEY, "works only in a configuration file; put that file's keys here");
    }
    checks::run(&mut reading, official);
    finish(reading, Source::BuiltIn, Vec::new()).map(|loaded| loaded.config)
}

fn read_all(
    overrides: &Overrides,
    official: &[&str],
    variable: impl Fn(&str) -> Option<OsString>,
) -> (Reading, Source) {
    let from_variable = variable("CIQADAMQ_CONFIG").map(PathBuf::from);
    let source = files::locate(overrides.file.as_deref(), from_variable.as_deref(), Path::is_file);
    let found = source.path().map(|path| {
        include::follow(path, |path| ciqadamq_os::files::read_text(path, FILE_BYTES_MAX)).unwrap_or_else(|error| {
            let (place, key) = match &source {
                Source::Variable(_) => (Place::Env("CIQADAMQ_CONFIG"), ""),
                _ => (Place::CommandLine, "--config"),
            };
            let problem = Problem { place, key: key.into(), text: include::cannot_read(path, error) };
            Files { problem: Some(problem), ..Files::default() }
        })
    });
    let Files { layers, included, problem } = found.unwrap_or_default();
    let mut reading = Reading::of(&layers, variable);
    reading.config.include = included;
    reading.problems.extend(problem);
    apply_command_line(&mut reading, overrides, official);
    checks::run(&mut reading, official);
    (reading, source)
}

fn finish(mut reading: Reading, source: Source, warnings: Vec<String>) -> Result<Loaded, Problems> {
    if reading.problems.is_empty() {
        return Ok(Loaded { config: reading.config, source, places: reading.places, warnings });
    }
    reading.problems.sort();
    reading.problems.dedup();
    Err(Problems(reading.problems))
}

/// `--enable` and `--disable` win over the file, and must not contradict each other.
fn apply_command_line(reading: &mut Reading, overrides: &Overrides, official: &[&str]) {
    let mut complain = |key: &str, text: String| {
        reading.problems.push(Problem { place: Place::CommandLine, key: key.into(), text });
    };
    let toggles = checks::toggles(official);
    let known = |name: &str| toggles.contains(name);
    for (key, names) in [("--enable", &overrides.enable), ("--disable", &overrides.disable)] {
        for name in names.iter().filter(|name| !known(name)) {
            let unknown = || format!("unknown plugin `{name}`; `ciqadamq check-config --print` lists the known ones");
            complain(key, checks::missing_feature(name).unwrap_or_else(unknown));
        }
    }
    for name in overrides.enable.iter().filter(|name| overrides.disable.contains(name)) {
        complain("--disable", format!("`{name}` is given to --enable too; choose one"));
    }
    for (key, names) in [("plugins.enable", &overrides.enable), ("plugins.disable", &overrides.disable)] {
        if !names.is_empty() {
            reading.add_place_below(key, Place::CommandLine);
        }
    }
    let plugins = &mut reading.config.plugins;
    for name in overrides.enable.iter().filter(|name| known(name)) {
        plugins.disable.retain(|other| other != name);
        plugins.enable.push(name.clone());
    }
    for name in overrides.disable.iter().filter(|name| known(name) && !overrides.enable.contains(name)) {
        plugins.enable.retain(|other| other != name);
        plugins.disable.push(name.clone());
    }
}

/// The warnings about settings that are allowed but doubtful.
fn odd(reading: &Reading) -> Vec<String> {
    let config = &reading.config;
    let mut warnings: Vec<String> = Vec::new();
    let mut warn = |condition: bool, text: &str| {
        if condition {
            warnings.push(text.into());
        }
    };
    warn(config.auth.disabled, "auth.disabled: anyone can connect as a superuser; use this only for tests");
    for text in odd_secrets(reading) {
        warn(true, &text);
    }
    warn(
        !config.acl.enabled && !config.plugins.starts("rmqtt-acl", false),
        "acl.enabled = false: every user may subscribe and publish to any topic",
    );
    warn(
        config.auth.disabled_allow_remote && !config.auth.disabled,
        "auth.disabled_allow_remote has no effect while authentication is on; remove it",
    );
    warn(
        !config.plugins.starts("ciqadamq-auth", true)
            && !OTHER_AUTHENTICATION.iter().any(|name| config.plugins.starts(name, false)),
        "plugins.disable: without ciqadamq-auth, rmqtt-auth-http or rmqtt-auth-jwt nobody can log in",
    );
    warn(
        config.acl.enabled && !config.plugins.starts("ciqadamq-topic-acl", true),
        "plugins.disable: without ciqadamq-topic-acl every user may subscribe and publish everything",
    );
    warn(
        !config.plugins.starts("ciqadamq-expiry", true),
        "plugins.disable: without ciqadamq-expiry a publisher's Message Expiry Interval is not capped",
    );
    warn(
        config.mqtt.durability == Durability::Memory && config.keeps_sessions(),
        "mqtt.durability = \"memory\": acknowledged messages are lost at a restart, and so are bans and logouts",
    );
    warn(
        !config.mqtt.persist_messages,
        "mqtt.persist_messages = false: bans and logouts are lost at a restart, together with the sessions",
    );
    warn(
        config.mqtt.persist_messages && !config.keeps_sessions(),
        "plugins.disable: without ciqadamq-session-store bans and logouts are lost at a restart, together with the sessions",
    );
    warn(
        config.plugins.starts("rmqtt-session-storage", false),
        "rmqtt-session-storage writes the passwords of connected clients to its store in plain text",
    );
    warnings.extend(early_expiry(&config.mqtt));
    warnings.extend(api_tokens::warnings(config));
    warnings.extend(http_groups::warnings(config));
    warnings.extend(auth_http::warning(config));
    warnings.extend(auth_http::unnamed_backend(config));
    warnings
}

/// Warns if messages expire long before their sessions, because a returning device expects its messages. The default
/// values differ by less than the margin, so they cause no warning.
pub(crate) fn early_expiry(mqtt: &Mqtt) -> Option<String> {
    const MARGIN_SECS: u32 = 2 * 3600;
    let message_secs = mqtt.message_expiry_secs;
    // `session_expiry_secs` cannot be longer.
    let session_secs = mqtt.max_session_expiry_secs;
    (session_secs.saturating_sub(message_secs) >= message_secs.max(MARGIN_SECS)).then(|| {
        let message = duration::show_secs(message_secs);
        let session = duration::show_secs(session_secs);
        format!(
            "messages expire after {message}, but offline sessions last up to {session}, so a returning device can miss \
             messages; set mqtt.message_expiry_secs = \"{session}\" to keep them"
        )
    })
}

/// The warnings about the source of the secrets.
fn odd_secrets(reading: &Reading) -> Vec<String> {
    let secrets = &reading.config.secrets;
    let provider = secrets.provider();
    let mut warnings = Vec::new();
    let asks_vault = matches!(provider, SecretsProvider::HyperionVault | SecretsProvider::Vault);
    if !asks_vault && secrets.addr.is_some() {
        let word = provider.word();
        warnings.push(format!("secrets.addr (VAULT_ADDR) has no effect with secrets.provider = \"{word}\""));
    }
    if asks_vault && secrets.addr.as_deref().is_some_and(auth_http::is_unencrypted) {
        warnings.push("secrets.addr (VAULT_ADDR): secrets cross the network unencrypted; use https".into());
    }
    let vault = &secrets.vault;
    if provider == SecretsProvider::HyperionVault && (vault.token.is_some() || vault.role_id.is_some()) {
        let text = "VAULT_ADDR alone selects hyperion-vault, which uses no token; for HashiCorp Vault or OpenBao set \
         secrets.provider = \"vault\" (SECRETS_PROVIDER)";
        warnings.push(text.into());
    }
    if provider == SecretsProvider::HyperionVault && secrets.poll_secs() < 600 {
        let text = "secrets.refresh_secs: hyperion-vault keeps an audit row for every read, and cannot restore more than 256 MiB; \
         remove the key to poll once an hour";
        warnings.push(text.into());
    }
    if provider == SecretsProvider::Vault && secrets.poll_secs() > u64::from(reading.config.api.token_overlap_secs) {
        let text = "secrets.refresh_secs is longer than api.token_overlap_secs, so a node may send a token that other nodes \
         no longer accept; shorten it";
        warnings.push(text.into());
    }
    let elsewhere = |key: &&str| key.starts_with("secrets.vault.") && provider != SecretsProvider::Vault;
    let written = |key: &&str| matches!(reading.place(key), Place::File { .. });
    if let Some(key) = reading.places.keys().copied().filter(elsewhere).filter(written).min() {
        warnings.push(format!("{key} has no effect with secrets.provider = \"{}\"", provider.word()));
    }
    warnings
}
