//! `ciqadamq test-broker`: the site of a broker for an application's tests.
//!
//! Each start writes the configuration from the options, and keeps the secrets and the data of the previous one.

mod settings;

use std::fs::{self, File};
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::{env, io};

use anyhow::{Context as _, anyhow, bail, ensure};
use ciqadamq_config::preset::{BACKEND, USERID_PATTERN};
use ciqadamq_config::{Overrides, load_values};
use ciqadamq_core::{Secret, SecretName};
use ciqadamq_secrets::{SecretId, value};
use clap::Args;

use super::args::url;
use super::files::{absolute, cannot_create, private_dir, replace};
use super::secrets::{BackendSettings, random_token, random_webhook_secret, variable};
use crate::args::{Global, reachable};
use crate::listeners::Listeners;

pub(crate) const TEST_SECRETS: &str = "The variables CIQADAMQ_API_TOKEN and CIQADAMQ_WEBHOOK_SECRET choose the backend's secrets, \
    which are otherwise random";

/// Marks the directory as a test broker's, and is locked while that broker runs.
const LOCK: &str = "test-broker.lock";
const CONFIG: &str = "ciqadamq.toml";
const BACKEND_ENV: &str = "backend.env";
const SECRETS: &str = "secrets";
const DATA: &str = "data";

/// The arguments of `test-broker`.
#[derive(Debug, Args)]
pub struct TestBrokerArgs {
    /// The directory for its files, which is created if necessary. It has backend.env while the broker is ready
    dir: PathBuf,
    /// The URL to which the broker posts batches of the users' messages and all events [default: no HTTP groups]
    #[arg(long, value_name = "URL", value_parser = url)]
    backend: Option<String>,
    /// The address of all listeners. In a container, use 0.0.0.0
    #[arg(long, value_name = "IP", default_value_t = Ipv4Addr::LOCALHOST.into())]
    listen: IpAddr,
    /// Let the system choose the ports, in place of 1883, 8083 and 8090
    #[arg(long)]
    free_ports: bool,
    /// A regex for the userids that the backend may manage
    #[arg(long, value_name = "REGEX", default_value = USERID_PATTERN)]
    userid_pattern: String,
    /// A configuration file with further settings, such as your own ACL
    #[arg(long, value_name = "FILE")]
    include: Option<PathBuf>,
}

/// The directory of a test broker, which no second one can use while this value exists.
#[derive(Debug)]
pub struct TestSite {
    dir: PathBuf,
    backend: Option<String>,
    token: String,
    webhook_secret: String,
    _lock: File,
}

impl TestSite {
    /// Writes the configuration and the secrets. It changes no file of another kind of site.
    pub fn prepare(global: &Global, args: &TestBrokerArgs) -> anyhow::Result<Self> {
        ensure!(
            global.config.is_none(),
            "test-broker writes its own configuration; use --include in place of --config"
        );
        let dir = absolute(&args.dir)?;
        let settings = settings::render(args, &dir.join(DATA), &dir.join(SECRETS))?;
        let token = chosen("CIQADAMQ_API_TOKEN", |raw| {
            value::check(SecretName::ApiToken, raw).context("set it to the output of `openssl rand -hex 32`")
        })?;
        let webhook_secret = chosen("CIQADAMQ_WEBHOOK_SECRET", |raw| {
            value::check_webhook_secret(raw).context("set it to the output of `echo whsec_$(openssl rand -base64 32)`")
        })?;

        let lock = claim(&dir)?;
        withdraw(&dir)?;
        replace(&dir.join(CONFIG), &settings)?;
        let secrets = dir.join(SECRETS);
        if !secrets.exists() {
            private_dir(&secrets).map_err(|error| cannot_create(&secrets, error))?;
        }
        for name in SecretName::ALL {
            store(&secrets, &name.into(), None, random_token)?;
        }
        Ok(Self {
            backend: args.backend.clone(),
            token: store(&secrets, &SecretId::Token(BACKEND.into()), token, random_token)?,
            webhook_secret: store(&secrets, &SecretId::Webhook(BACKEND.into()), webhook_secret, random_webhook_secret)?,
            dir,
            _lock: lock,
        })
    }

    /// The configuration file.
    pub fn config(&self) -> PathBuf {
        self.dir.join(CONFIG)
    }

    /// Writes `backend.env` with the real ports. Call it when the broker is ready.
    pub fn announce(&self, listeners: &Listeners) -> anyhow::Result<()> {
        let url = |scheme, key| listeners.get(key).map(|addr| format!("{scheme}://{}", reachable(addr)));
        let overrides = Overrides { file: Some(self.config()), ..Overrides::default() };
        let api_scheme = if load_values(&overrides)?.config.api.tls_cert.is_some() { "https" } else { "http" };
        let settings = BackendSettings {
            api_urls: Vec::from_iter(url(api_scheme, "api.addr")),
            token: &self.token,
            websocket_urls: Vec::from_iter(url("ws", "mqtt.ws_addr")),
            ca: None,
            webhook: self.backend.as_deref().map(|url| (url, self.webhook_secret.as_str())),
        };
        let mqtt = variable("MQTT_URLS", &url("mqtt", "mqtt.tcp_addr").unwrap_or_default(), "For other devices.");
        replace(&self.dir.join(BACKEND_ENV), &(settings.text() + &mqtt))
    }
}

impl Drop for TestSite {
    fn drop(&mut self) {
        if let Err(error) = withdraw(&self.dir) {
            eprintln!("warning: {error:#}");
        }
    }
}

/// The secret in a variable, if that is set.
fn chosen(name: &str, check: impl Fn(&[u8]) -> anyhow::Result<Secret>) -> anyhow::Result<Option<String>> {
    let Some(raw) = env::var_os(name).filter(|raw| !raw.is_empty()) else { return Ok(None) };
    let secret = check(raw.as_encoded_bytes()).with_context(|| format!("{name} is invalid"))?;
    Ok(Some(String::from_utf8_lossy(secret.expose()).into_owned()))
}

/// Creates the directory if necessary, and locks it.
fn claim(dir: &Path) -> anyhow::Result<File> {
    let path = dir.join(LOCK);
    let is_taken = |name: &&str| dir.join(name).symlink_metadata().is_ok();
    if !path.exists()
        && let Some(name) = [CONFIG, BACKEND_ENV, SECRETS, DATA].into_iter().find(is_taken)
    {
        bail!("`{}` is not from a test broker; choose another directory", dir.join(name).display());
    }
    fs::create_dir_all(dir).map_err(|error| cannot_create(dir, error))?;
    let file = File::create(&path).map_err(|error| cannot_create(&path, error))?;
    fs2::FileExt::try_lock_exclusive(&file).map_err(|error| {
        anyhow!("cannot lock `{}`: {error}; give each test broker its own directory", path.display())
    })?;
    Ok(file)
}

/// Removes `backend.env`, whose presence says that the broker is ready.
fn withdraw(dir: &Path) -> anyhow::Result<()> {
    let path = dir.join(BACKEND_ENV);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result.with_context(|| format!("cannot remove `{}`", path.display())),
    }
}

/// Returns a secret's value: the chosen one, else that of an earlier start, else a new one.
fn store(dir: &Path, id: &SecretId, chosen: Option<String>, generate: fn() -> String) -> anyhow::Result<String> {
    let path = dir.join(id.short());
    if chosen.is_none() && path.exists() {
        let text = fs::read_to_string(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
        return Ok(text.trim().into());
    }
    let value = chosen.unwrap_or_else(generate);
    replace(&path, &format!("{value}\n"))?;
    Ok(value)
}
