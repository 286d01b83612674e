//! Decides the nodes, addresses, directories and limits of a new site.

use std::net::{IpAddr, Ipv6Addr};
use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};

use super::InitArgs;
use super::certificate::{Authority, Certificate, NAME_THE_AUTHORITY};
use super::files::absolute;
use super::host::Host;
use super::size::Size;

pub(crate) const MQTT_PORT: u16 = 1883;
pub(crate) const WS_PORT: u16 = 8083;
pub(crate) const MQTT_TLS_PORT: u16 = 8883;
pub(crate) const WSS_PORT: u16 = 8084;
pub(crate) const API_PORT: u16 = 8090;
pub(crate) const INTERNAL_PORT: u16 = 8091;
pub(crate) const LINK_PORT: u16 = 5363;

pub struct Site<'a> {
    pub args: &'a InitArgs,
    pub dir: PathBuf,
    pub certificate: Option<Certificate>,
    /// At least one.
    pub nodes: Vec<Node>,
    pub size: Size,
    pub warnings: Vec<String>,
}

pub struct Node {
    pub id: u16,
    pub host: Host,
    pub config: PathBuf,
    pub data_dir: PathBuf,
}

impl<'a> Site<'a> {
    pub fn plan(args: &'a InitArgs) -> anyhow::Result<Self> {
        let dir = absolute(&args.dir)?;
        let data_dir = absolute(args.data_dir.as_ref().unwrap_or(&dir.join("data")))?;
        let certificate = match (&args.tls_cert, &args.tls_key) {
            (Some(cert), Some(key)) => Some(Certificate::read(cert, key, args.tls_ca.as_deref())?),
            _ => None,
        };
        let hosts = hosts(args, certificate.as_ref())?;
        let mut warnings = Vec::new();
        let size = Size::plan(args, &hosts, &data_dir, &mut warnings)?;
        if let Some(Certificate { authority: Authority::Unknown, .. }) = certificate {
            warnings.push(format!(
                "this machine does not trust the certificate, so browsers may refuse it too; {NAME_THE_AUTHORITY}"
            ));
        }
        let nodes = nodes(hosts, &dir, &data_dir);
        Ok(Self { args, dir, certificate, nodes, size, warnings })
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.nodes.len() > 1
    }

    /// Whether all nodes run on this machine, and no other can reach them.
    pub(crate) fn is_local(&self) -> bool {
        self.nodes.iter().all(|node| node.host.is_loopback())
    }

    /// Whether a proxy ends TLS, so that the nodes have plain ports.
    pub(crate) fn has_tls_at_proxy(&self) -> bool {
        !self.args.proxy.is_empty() && self.certificate.is_none()
    }

    /// The file that the nodes' own files include, if they have one.
    pub(crate) fn shared_file(&self) -> Option<PathBuf> {
        (self.is_cluster() && self.args.preset.is_some()).then(|| self.dir.join("site.toml"))
    }

    pub(crate) fn secrets_dir(&self) -> PathBuf {
        self.dir.join("secrets")
    }

    pub(crate) fn backend_file(&self) -> PathBuf {
        self.dir.join("backend.env")
    }

    /// The address of a node's listeners. A public address may belong to a NAT, so TLS listens on all of them.
    pub(crate) fn listen_ip(&self, node: &Node) -> IpAddr {
        match node.host {
            Host::Ip(ip) if self.certificate.is_none() => ip,
            _ => node.host.loopback().unwrap_or(Ipv6Addr::UNSPECIFIED.into()),
        }
    }

    pub(crate) fn api_url(&self, node: &Node) -> String {
        let scheme = if self.certificate.is_some() { "https" } else { "http" };
        format!("{scheme}://{}:{API_PORT}", node.host)
    }

    pub(crate) fn mqtt_url(&self, node: &Node) -> String {
        let (scheme, port) = if self.certificate.is_some() { ("mqtts", MQTT_TLS_PORT) } else { ("mqtt", MQTT_PORT) };
        format!("{scheme}://{}:{port}", node.host)
    }

    pub(crate) fn websocket_url(&self, node: &Node) -> String {
        let (scheme, port) = if self.certificate.is_some() { ("wss", WSS_PORT) } else { ("ws", WS_PORT) };
        format!("{scheme}://{}:{port}", node.host)
    }
}

fn hosts(args: &InitArgs, certificate: Option<&Certificate>) -> anyhow::Result<Vec<Host>> {
    let mut hosts = args.node.clone();
    if hosts.is_empty() {
        hosts.push(certificate.map_or(Ok(Host::LOOPBACK), Certificate::default_host)?);
    }
    let is_local = hosts[0].is_loopback();
    for (position, host) in hosts.iter().enumerate() {
        ensure!(host.is_loopback() == is_local, "--node: other machines cannot reach a node on a loopback address");
        let is_same = |other: &Host| other == host || (is_local && other.loopback() == host.loopback());
        ensure!(!hosts[..position].iter().any(is_same), "--node: two nodes have {host}; give each its own address");
        if let Some(certificate) = certificate {
            certificate.check_host(host)?;
        }
    }
    ensure!(
        is_local || certificate.is_some() || !args.proxy.is_empty(),
        "{} would take passwords without TLS; add --tls-cert and --tls-key, or name the proxy that ends TLS with --proxy",
        hosts[0]
    );
    if is_local && let Some(proxy) = args.proxy.iter().find(|proxy| is_remote(proxy)) {
        bail!("the proxy {proxy} cannot reach {}; give the node's own address with --node", hosts[0]);
    }
    Ok(hosts)
}

/// False for an invalid address, which the check of the configuration reports.
fn is_remote(network: &str) -> bool {
    let address = network.split_once('/').map_or(network, |(address, _)| address);
    address.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback())
}

fn nodes(hosts: Vec<Host>, dir: &Path, data_dir: &Path) -> Vec<Node> {
    let is_cluster = hosts.len() > 1;
    let node = |(host, id)| match is_cluster {
        true => {
            Node { id, host, config: dir.join(format!("node{id}.toml")), data_dir: data_dir.join(format!("node{id}")) }
        }
        false => Node { id, host, config: dir.join("ciqadamq.toml"), data_dir: data_dir.into() },
    };
    hosts.into_iter().zip(1..=u16::MAX).map(node).collect()
}
