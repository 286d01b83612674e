//! Loads the TLS files, and loads them again when they change.

mod acceptance;
mod expiry;

use std::fs;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail};
use ciqadamq_config::{CertificateFile, Config, PeerRefusal, reload};
use ciqadamq_core::{Condition, Health, watched_thread};
use ciqadamq_gate::{Chain, ClientTls, Gate, ServerTls, Standing, tls_config};
use ciqadamq_os::pem;
use ciqadamq_peers::HttpPeers;
use parking_lot::Mutex;
use prometheus::Registry;
use tracing::{error, info};

use self::acceptance::Acceptance;
use self::expiry::{Dates, Metrics};

const POLL: Duration = Duration::from_secs(1);
/// The condition that names refused files.
const CONDITION: &str = "certificates";
/// The conditions that name the files in use with these standings. Clients refuse one that is not valid yet too.
const DATE_CONDITIONS: [(&str, &[Standing]); 2] = [
    ("certificate-expired", &[Standing::Expired, Standing::NotYetValid]),
    ("certificate-expiring", &[Standing::ExpiresSoon]),
];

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
    health: Arc<Health>,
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
    acceptance: Option<Acceptance>,
    /// The fault of the files, if the last attempt to load them has failed.
    fault: Option<&'static str>,
    /// When refused files are tried again, because their dates or those of the files in use then allow them.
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
        health: Arc<Health>,
        registry: &Registry,
    ) -> anyhow::Result<Arc<Self>> {
        let api = Group::Api.server(config)?;
        let rabbitmq = Group::Rabbitmq.server(config)?;
        let links = config.cluster.peer_ca.as_deref().filter(|_| api.is_some()).map(ClientTls::new).transpose()?;
        let mqtt = gate.map(Gate::tls).unwrap_or_default();
        let metrics = Metrics::register(registry)?;
        let this = Arc::new(Self { api, rabbitmq, links, mqtt, peers, watched: Mutex::default(), metrics, health });
        for group in [Group::Mqtt, Group::Api, Group::Rabbitmq, Group::PeerCa] {
            let paths = group.paths(config);
            if !paths.is_empty() {
                // The files may have been renewed since the listeners read them.
                let acceptance = group.chain(&paths).and_then(|path| Acceptance::open(config, path, Instant::now()));
                let tried = fingerprint(&paths, acceptance.as_ref());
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
                    acceptance,
                    fault: None,
                    retry_at: None,
                    tried,
                    polled: tried,
                };
                this.watched.lock().push(watched);
            }
        }
        this.report_dates(&this.watched.lock());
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
        let mut groups = self.watched.lock();
        for watched in groups.iter_mut() {
            let paths = watched.group.paths(config);
            if !paths.is_empty() {
                let chain = watched.group.chain(&paths);
                let trust = chain.and_then(|path| Acceptance::trust_for(config, path));
                match (&mut watched.acceptance, trust) {
                    (Some(acceptance), Some(trust)) => acceptance.trust = trust,
                    (acceptance, _) => {
                        *acceptance = chain.and_then(|path| Acceptance::open(config, path, Instant::now()))
                    }
                }
                watched.paths = paths;
                watched.certificates = watched.group.certificates(config);
                reloaded.has_failed |= !self.refresh(watched);
                reloaded.keys.extend(watched.group.keys());
            }
        }
        self.report(&groups);
        reloaded
    }

    /// Whether the latest version of some files is not in use. Blocks.
    pub fn has_refused_files(&self) -> bool {
        self.watched.lock().iter().any(|watched| watched.fault.is_some())
    }

    /// `/ready` needs no token, so the report must not quote the configuration.
    fn report(&self, groups: &[Watched]) {
        let mut facts = Vec::new();
        for Watched { group, fault, .. } in groups {
            let key = group.keys()[0];
            facts.extend(fault.map(|fault| format!("the new {key} {fault}, so the previous one stays in use")));
        }
        let is_ready = self.health.is_ready();
        if let Some(refusal) = groups.iter().find_map(|watched| watched.acceptance.as_ref()?.refusal(is_ready)) {
            facts.push(format!(
                "the certificate in use {}, so a node with the same settings refuses it",
                refusal.summary()
            ));
        }
        self.set_condition(CONDITION, &facts);
        self.report_dates(groups);
    }

    fn report_dates(&self, groups: &[Watched]) {
        let now = SystemTime::now();
        for (name, standings) in DATE_CONDITIONS {
            let facts: Vec<_> = groups.iter().flat_map(|watched| watched.in_use.problems(standings, now)).collect();
            self.set_condition(name, &facts);
        }
    }

    fn set_condition(&self, name: &'static str, facts: &[String]) {
        if facts.is_empty() {
            self.health.remove(name);
        } else {
            self.health.set(name, Condition::Degraded(facts.join("; ")));
        }
    }

    /// Loads a group of files again. Returns whether the new files are in use.
    fn refresh(&self, watched: &mut Watched) -> bool {
        watched.tried = fingerprint(&watched.paths, watched.acceptance.as_ref());
        let key = watched.group.keys()[0];
        watched.acceptance.iter_mut().for_each(Acceptance::read_authorities);
        let outcome = self.renew(watched);
        let summary = |error: &anyhow::Error| error.downcast_ref().map_or("cannot be used", PeerRefusal::summary);
        watched.fault = outcome.as_ref().err().map(summary);
        self.metrics.set_failed(key, outcome.is_err());
        if let Some(acceptance) = &mut watched.acceptance {
            acceptance.review(Instant::now());
        }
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
        if let Some((acceptance, path)) = watched.acceptance.as_mut().zip(watched.paths.first()) {
            let renewed = Chain::read(path)?;
            if let Err(refusal) = acceptance.admit(&renewed) {
                watched.retry_at = watched.in_use.next_expiry(SystemTime::now());
                return Err(refusal.into());
            }
            self.load(watched.group, &watched.paths)?;
            acceptance.replace(renewed);
        } else {
            self.load(watched.group, &watched.paths)?;
        }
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
        Ok(self.peers.set_authorities(&pem::read(path)?)?)
    }
}

impl Group {
    /// `None` if the group has no certificate and key.
    fn server(self, config: &Config) -> anyhow::Result<Option<ServerTls>> {
        let paths = self.paths(config);
        let [cert, key] = &paths[..] else { return Ok(None) };
        Ok(Some(ServerTls::new(tls_config(cert, key, None)?)))
    }

    /// The one of the group's paths that holds a server's certificate.
    fn chain(self, paths: &[PathBuf]) -> Option<&Path> {
        paths.first().map(PathBuf::as_path).filter(|_| !matches!(self, Self::PeerCa))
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
        let mut groups = certificates.watched.lock();
        for watched in groups.iter_mut() {
            let now = SystemTime::now();
            let current = fingerprint(&watched.paths, watched.acceptance.as_ref());
            // A renewal writes several files, so they must have stopped changing.
            let is_stable = std::mem::replace(&mut watched.polled, current) == current;
            let is_due = current != watched.tried || watched.retry_at.is_some_and(|at| at < now);
            if is_stable && is_due {
                certificates.refresh(watched);
            }
            if let Some(acceptance) = watched.acceptance.as_mut().filter(|_| is_stable)
                && acceptance.is_review_due(Instant::now())
            {
                acceptance.review(Instant::now());
            }
            watched.in_use.report(now);
        }
        certificates.report(&groups);
    }
}

/// A hash of the files, and of the authorities that judge them. It includes their permissions, because `chmod` is the
/// remedy for an exposed key.
fn fingerprint(paths: &[PathBuf], acceptance: Option<&Acceptance>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for path in paths.iter().chain(acceptance.map(|acceptance| &acceptance.trust.authorities)) {
        let permissions = fs::metadata(path).map(|metadata| format!("{:?}", metadata.permissions()));
        (pem::read(path).ok(), permissions.ok()).hash(&mut hasher);
    }
    hasher.finish()
}
