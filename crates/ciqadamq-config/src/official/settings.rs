//! The settings of official plugins: the operator's file, or else safe built-in settings.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use ciqadamq_core::Secret;
use toml_edit::{DocumentMut, Value};
use tracing::info;

use super::{HTTP_API, PLUGINS};
use crate::values::Config;

/// The plugins whose built-in settings store data on disk, each with its subdirectory of the data directory.
const STORES: &[(&str, &str)] = &[("rmqtt-retainer", "retain"), ("rmqtt-session-storage", "session")];

/// The file with the bearer token of rmqtt-http-api, next to the database.
pub(crate) const HTTP_API_TOKEN_FILE: &str = "http-api-token";

/// The settings of every plugin that has no file of its own, by plugin name, for `plugins_config_map`.
///
/// `token` reads a token from a file, and creates the file if it is missing. It is called only if rmqtt-http-api
/// starts.
pub fn prepare(
    config: &Config,
    token: impl FnOnce(&Path) -> anyhow::Result<Secret>,
) -> anyhow::Result<HashMap<String, String>> {
    let mut settings = HashMap::new();
    for (name, below) in STORES.iter().filter(|(name, _)| starts(config, name) && file_of(config, name).is_none()) {
        let path = config.db.data_dir().join(below);
        private_dir(&path).with_context(|| format!("directory `{}` of {name}", path.display()))?;
    }
    let built_in = PLUGINS.iter().filter(|plugin| file_of(config, plugin.name).is_none());
    for plugin in built_in.filter(|plugin| plugin.name != HTTP_API) {
        if let Some(text) = defaults(plugin.name, &config.db.data_dir()) {
            settings.insert(plugin.name.to_owned(), text);
        }
    }
    if config.plugins.starts(HTTP_API, false) && file_of(config, HTTP_API).is_none() {
        let path = config.db.data_dir().join(HTTP_API_TOKEN_FILE);
        let token = token(&path).with_context(|| format!("bearer token of {HTTP_API} in `{}`", path.display()))?;
        let token = std::str::from_utf8(token.expose()).context("token file is not UTF-8")?;
        info!(path = %path.display(), "bearer token of rmqtt-http-api");
        settings.insert(HTTP_API.into(), http_api(config, token));
    }
    Ok(settings)
}

fn starts(config: &Config, name: &str) -> bool {
    PLUGINS.iter().any(|plugin| plugin.name == name && plugin.starts(config))
}

/// Creates a directory that only its owner can read. The plugins would create it readable by everybody.
fn private_dir(path: &Path) -> std::io::Result<()> {
    if let Some(parent) = path.parent() {
        std::fs::create_dir_all(parent)?;
    }
    #[cfg_attr(not(unix), allow(unused_mut))]
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    match builder.create(path) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists && path.is_dir() => Ok(()),
        result => result,
    }
}

/// `NAME.toml` in `plugins.dir`, if it is there.
pub(super) fn file_of(config: &Config, name: &str) -> Option<PathBuf> {
    let path = config.plugins.dir.as_ref()?.join(format!("{name}.toml"));
    path.is_file().then_some(path)
}

/// A plugin's settings as rmqtt reads them: its file, overridden by `RMQTT_PLUGIN_*` variables.
pub(super) fn read(name: &str, path: &Path) -> anyhow::Result<serde_json::Value> {
    let text = ciqadamq_os::files::read_text(path, crate::FILE_BYTES_MAX);
    let text = text.with_context(|| format!("`{}` cannot be read", path.display()))?;
    // The parser's own text shows the line, which may hold a secret.
    text.parse::<DocumentMut>().map_err(|error| {
        let at = error.span().map_or(0, |span| span.start.min(text.len()));
        let line = text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
        anyhow::anyhow!("`{}` line {line} is not valid TOML: {}", path.display(), error.message().replace('\n', "; "))
    })?;
    let mut variables = config::Environment::with_prefix(&format!("rmqtt_plugin_{}", name.replace('-', "_")));
    if name == "rmqtt-web-hook" {
        variables = variables.try_parsing(true).list_separator(" ").with_list_parse_key("urls");
    }
    Ok(config::Config::builder()
        .add_source(config::File::from(path))
        .add_source(variables)
        .build()?
        .try_deserialize()?)
}

/// The address of rmqtt-http-api, if it starts with a valid file of the operator's.
pub(crate) fn http_api_addr(config: &Config) -> Option<SocketAddr> {
    const PLUGIN_DEFAULT: &str = "0.0.0.0:6060";
    let path = file_of(config, HTTP_API).filter(|_| starts(config, HTTP_API))?;
    read(HTTP_API, &path).ok()?["http_laddr"].as_str().unwrap_or(PLUGIN_DEFAULT).parse().ok()
}

/// The built-in settings of rmqtt-http-api: a loopback address and a token. By default the plugin listens on every
/// address, without a token.
fn http_api(config: &Config, token: &str) -> String {
    // Nodes on one machine differ in their loopback address.
    let ip = match config.api.addr.ip() {
        IpAddr::V4(ip) if ip.is_loopback() && config.cluster.enabled => ip,
        _ => Ipv4Addr::LOCALHOST,
    };
    format!("http_laddr = \"{ip}:6060\"\nhttp_bearer_token = {}\n", Value::from(token))
}

/// The built-in settings of a plugin. `None` if the plugin's own defaults are fine, or if it needs a file.
pub(super) fn defaults(name: &str, data: &Path) -> Option<String> {
    let path = |below: &str| Value::from(data.join(below).display().to_string()).to_string();
    let text = match name {
        // `retained_message_ttl` is not set, because it would override the publisher's interval. ciqadamq-expiry
        // decides how long a message without an interval is kept.
        "rmqtt-retainer" => format!(
            "max_retained_messages = 0\nmax_payload_size = \"1MB\"\n[storage]\ntype = \"sled\"\n\
             [storage.sled]\npath = {}\ncache_capacity = \"64MB\"\n",
            path("retain/{node}")
        ),
        "rmqtt-session-storage" => format!(
            "[storage]\ntype = \"sled\"\n[storage.sled]\npath = {}\ncache_capacity = \"64MB\"\n",
            path("session/{node}")
        ),
        // The plugin's own default is 3 GB.
        "rmqtt-message-storage" => "[storage]\ntype = \"ram\"\n[storage.ram]\ncache_capacity = \"256MB\"\n\
             cache_max_count = 1000000\nencode = true\n"
            .into(),
        "rmqtt-shared-subscription" => "strategy = \"round_robin\"\n".into(),
        "rmqtt-delayed" => "publish_max = 100000\npublish_immediate = false\n".into(),
        "rmqtt-p2p-messaging" => "mode = \"prefix\"\n".into(),
        "rmqtt-sys-topic" => "publish_qos = 1\npublish_interval = \"1m\"\n".into(),
        // The plugin's own default allows everything to everybody, which would bypass our checks.
        "rmqtt-acl" => "rules = [[\"deny\", \"all\"]]\n".into(),
        _ => return None,
    };
    Some(text)
}
