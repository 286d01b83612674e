//! Judges this node's certificate as the other nodes will. The checks, a reload and the command line share this rule.

use std::fmt;
use std::path::PathBuf;

use ciqadamq_gate::{Chain, Issuers, TlsError};
use reqwest::Url;

use super::Config;

/// The other nodes' demands on this node's certificate, provided that their configuration agrees with this one.
#[derive(Debug, Clone)]
pub struct PeerTrust {
    /// The file of `cluster.peer_ca`.
    pub authorities: PathBuf,
    /// The names by which they call this node.
    hosts: Vec<String>,
}

/// Why the other nodes refuse a certificate.
#[derive(Debug)]
pub enum PeerRefusal {
    /// The chain does not lead to one of their authorities.
    Chain(TlsError),
    /// The certificate is not valid for this host.
    Host(String),
}

impl Config {
    /// `None` unless this node serves TLS to other nodes itself.
    pub fn peer_trust(&self) -> Option<PeerTrust> {
        let cluster = &self.cluster;
        let authorities = cluster.peer_ca.clone().filter(|_| cluster.enabled && self.api.tls_cert.is_some())?;
        let prefix = format!("{}@", cluster.node_id);
        let link = cluster.node_grpc_addrs.iter().find_map(|entry| entry.strip_prefix(&prefix));
        let link_host = link.and_then(|link| link.rsplit_once(':')).map(|(host, _)| host.to_owned());
        let api = cluster.api_urls(&self.api).into_iter().find(|(id, _)| *id == u64::from(cluster.node_id));
        let api_host = api.and_then(|(_, url)| Url::parse(&url).ok()?.host_str().map(str::to_owned));
        Some(PeerTrust { authorities, hosts: link_host.into_iter().chain(api_host).collect() })
    }

    /// Judges the file of `api.tls_cert`. A file that cannot be read makes the configuration invalid instead.
    pub(crate) fn refusal_by_nodes(&self) -> Option<PeerRefusal> {
        let trust = self.peer_trust()?;
        trust.judge(&Chain::read(self.api.tls_cert.as_deref()?).ok()?).err()
    }
}

impl PeerTrust {
    /// Reads the authorities, and checks the chain at the current time.
    pub fn judge(&self, chain: &Chain) -> Result<(), PeerRefusal> {
        self.judge_by(&Issuers::read(&self.authorities).map_err(PeerRefusal::Chain)?, chain)
    }

    /// Like [`Self::judge`], with authorities that have been read.
    pub fn judge_by(&self, issuers: &Issuers, chain: &Chain) -> Result<(), PeerRefusal> {
        chain.check_against(issuers).map_err(PeerRefusal::Chain)?;
        match self.hosts.iter().find(|host| !chain.covers(host)) {
            Some(host) => Err(PeerRefusal::Host(host.clone())),
            None => Ok(()),
        }
    }
}

impl PeerRefusal {
    /// The key under which a check reports it.
    pub fn key(&self) -> &'static str {
        match self {
            Self::Chain(_) => "cluster.peer_ca",
            Self::Host(_) => "api.tls_cert",
        }
    }

    /// The certificate's fault, without a path or a host name.
    pub fn summary(&self) -> &'static str {
        match self {
            Self::Chain(_) => "has no valid chain to an authority in cluster.peer_ca, or has expired",
            Self::Host(_) => "lacks a name by which the other nodes call this one",
        }
    }
}

impl fmt::Display for PeerRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chain(error) => write!(f, "the other nodes will refuse this one, because {error}"),
            Self::Host(host) => {
                write!(f, "the other nodes call this one {host}; add that to the certificate's subjectAltName")
            }
        }
    }
}

impl std::error::Error for PeerRefusal {}
