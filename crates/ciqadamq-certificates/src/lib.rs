//! Loads the TLS files, and loads them again when they change.

mod expiry;

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use ciqadamq_config::{CertificateFile, Config, reload};
use ciqadamq_core::{file_text, watched_thread};
use ciqadamq_gate::{ClientTls, Gate, ServerTls, tls_config};
use ciqadamq_peers::HttpPeers;
use parking_lot::Mutex;
use prometheus::Registry;
use tracing::{error, info};

use self::expiry::{Dates, Metrics};

const POLL: Duration = Duration::from_secs(1);

/// The TLS settings in use. Dropping this stops watching their files.
pub struct Certificates {
    /// For the API, and for links from other nodes.
    pub api: Option<ServerTls>,
    /// For RabbitMQ's management API.
    pub rabbitmq: Option<ServerTls>,
    /// For links to other nodes.
    pub links: Option<ClientTls>,
    mqtt: Vec<ServerTls>,
    peers: Arc<HttpPeers>,
    watched: Mutex<Vec<Watched>>,
    metrics: Metrics,
}

/// Files that are loaded together.
#[derive(Clone, Copy)]
enum Group {
    Mqtt,
    Api,
    Rabbitmq,
    PeerCa,
}

struct Watched {
    group: Group,
    paths: Vec<PathBuf>,
    /// Those of the paths that hold certificates.
    certificates: Vec<CertificateFile>,
    in_use: Dates,
    /// Whether the last attempt to load the files has failed.
    is_refused: bool,
    /// When files that were refused for their dates are tried again.
    retry_at: Option<SystemTime>,
    /// The fingerprints at the last attempt to load, and at the last poll.
    tried: u64,
    polled: u64,
}

/// The result of [`Certificates::reload`].
#[derive(Default)]
pub struct Reloaded {
    /// The keys whose files were read.
    pub keys: Vec<&'static str>,
    /// Some of the files are unusable.
    pub has_failed: bool,
}

impl Certificates {
    /// Also starts the thread that watches the files.
    pub fn open(
        config: &Config,
        gate: Option<&Gate>,
        peers: Arc<HttpPeers>,
        registry: &Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let api = Group::Api.server(config)?;
        let rabbitmq = Group::Rabbitmq.server(config)?;
        let links = config.cluster.peer_ca.as_deref().filter(|_| api.is_some()).map(ClientTls::new).transpose()?;
        let mqtt = gate.map(Gate::tls).unwrap_or_default();
        let metrics = Metrics::register(registry)?;
        let this = Arc::new(Self { api, rabbitmq, links, mqtt, peers, watched: Mutex::default(), metrics });
        for group in [Group::Mqtt, Group::Api, Group::Rabbitmq, Group::PeerCa] {
            let paths = group.paths(config);
            if !paths.is_empty() {
                // The files may have been renewed since the listeners read them.
                let tried = fingerprint(&paths);
                this.load(group, &paths)?;
                let certificates = group.certificates(config);
                let mut in_use = Dates::read(&certificates);
                in_use.mark_reported(SystemTime::now());
                this.metrics.set_dates(group.keys(), &in_use);
                this.metrics.set_failed(group.keys()[0], false);
                let watched = Watched {
                    group,
                    paths,
                    certificates,
                    in_use,
                    is_refused: false,
                    retry_at: None,
                    tried,
                    polled: tried,
                };
                this.watched.lock().push(watched);
            }
        }
        if !this.watched.lock().is_empty() {
            let weak = Arc::downgrade(&this);
            std::thread::Builder::new()
                .name("certificates".into())
                .spawn(watched_thread("certificates", move || watch(&weak)))?;
        }
        Ok(this)
    }

    /// Loads the files that `config` names. Turning TLS on or off needs a restart. Blocks.
    pub fn reload(&self, config: &Config) -> Reloaded {
        let mut reloaded = Reloaded::default();
        for watched in self.watched.lock().iter_mut() {
            let paths = watched.group.paths(config);
            if !paths.is_empty() {
                watched.paths = paths;
                watched.certificates = watched.group.certificates(config);
                reloaded.has_failed |= !self.refresh(watched);
                reloaded.keys.extend(watched.group.keys());
            }
        }
        reloaded
    }

    /// Whether the latest version of some files is not in use. Blocks.
    pub fn has_refused_files(&self) -> bool {
        self.watched.lock().iter().any(|watched| watched.is_refused)
    }

    /// Loads a group of files again. Returns whether the new files are in use.
    fn refresh(&self, watched: &mut Watched) -> bool {
        watched.tried = fingerprint(&watched.paths);
        let key = watched.group.keys()[0];
        let outcome = self.renew(watched);
        watched.is_refused = outcome.is_err();
        self.metrics.set_failed(key, watched.is_refused);
        match &outcome {
            Ok(()) => info!(key, "certificates reloaded"),
            Err(error) => {
                error!(key, error = format!("{error:#}"), "certificates not reloaded; the previous ones stay in use")
            }
        }
        outcome.is_ok()
    }

    fn renew(&self, watched: &mut Watched) -> anyhow::Result<()> {
        let dates = Dates::read(&watched.certificates);
        let deferral = watched.in_use.defers(&dates, SystemTime::now());
        watched.retry_at = deferral.as_ref().map(|deferral| deferral.until);
        if let Some(deferral) = deferral {
            bail!(deferral.reason);
        }
        self.load(watched.group, &watched.paths)?;
        self.metrics.set_dates(watched.group.keys(), &dates);
        watched.in_use = dates;
        Ok(())
    }

    fn load(&self, group: Group, paths: &[PathBuf]) -> anyhow::Result<()> {
        let path = |index: usize| paths.get(index).map(PathBuf::as_path).context("a TLS file is not configured");
        let servers = match group {
            Group::Mqtt => &self.mqtt[..],
            Group::Api => self.api.as_slice(),
            Group::Rabbitmq => self.rabbitmq.as_slice(),
            Group::PeerCa => return self.load_peer_ca(path(0)?),
        };
        let config = tls_config(path(0)?, path(1)?, path(2).ok())?;
        servers.iter().for_each(|server| server.replace(config.clone()));
        Ok(())
    }

    fn load_peer_ca(&self, path: &Path) -> anyhow::Result<()> {
        self.links.iter().try_for_each(|links| links.reload(path))?;
        Ok(self.peers.set_authorities(file_text(&fs::read(path)?).expose())?)
    }
}

impl Group {
    /// `None` if the group has no certificate and key.
    fn server(self, config: &Config) -> anyhow::Result<Option<ServerTls>> {
        let paths = self.paths(config);
        let [cert, key] = &paths[..] else { return Ok(None) };
        Ok(Some(ServerTls::new(tls_config(cert, key, None)?)))
    }

    fn keys(self) -> &'static [&'static str] {
        match self {
            Self::Mqtt => reload::MQTT_TLS,
            Self::Api => reload::API_TLS,
            Self::Rabbitmq => reload::MANAGEMENT_TLS,
            Self::PeerCa => reload::PEER_TLS,
        }
    }

    fn certificates(self, config: &Config) -> Vec<CertificateFile> {
        config.certificate_files().into_iter().filter(|file| self.keys().contains(&file.key)).collect()
    }

    fn paths(self, Config { mqtt, api, rabbitmq, cluster, .. }: &Config) -> Vec<PathBuf> {
        let paths: &[_] = match self {
            Self::Mqtt => &[&mqtt.tls_cert, &mqtt.tls_key, &mqtt.tls_client_ca],
            Self::Api => &[&api.tls_cert, &api.tls_key],
            Self::Rabbitmq => &[&rabbitmq.management_tls_cert, &rabbitmq.management_tls_key],
            Self::PeerCa => &[&cluster.peer_ca],
        };
        paths.iter().copied().map_while(Option::clone).collect()
    }
}

/// Reloads files that have changed. Polling also notices replaced symbolic links, which certbot and Kubernetes use.
fn watch(certificates: &Weak<Certificates>) {
    loop {
        std::thread::sleep(POLL);
        let Some(certificates) = certificates.upgrade() else { return };
        for watched in certificates.watched.lock().iter_mut() {
            let now = SystemTime::now();
            let current = fingerprint(&watched.paths);
            // A renewal writes several files, so they must have stopped changing.
            let is_stable = std::mem::replace(&mut watched.polled, current) == current;
            let is_due = current != watched.tried || watched.retry_at.is_some_and(|at| at < now);
            if is_stable && is_due {
                certificates.refresh(watched);
            }
            watched.in_use.report(now);
        }
    }
}

/// A hash of the files. It includes their permissions, because `chmod` is the remedy for an exposed key.
fn fingerprint(paths: &[PathBuf]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in paths {
        let permissions = fs::metadata(path).map(|metadata| format!("{:?}", metadata.permissions()));
        (fs::read(path).ok(), permissions.ok()).hash(&mut hasher);
    }
    hasher.finish()
}
