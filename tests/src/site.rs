//! The site of docs/init.md: three nodes whose configuration `ciqadamq init` has written, with TLS and host names.
//!
//! Each node has a machine of its own: a network namespace from [`Zones`], with the ports of the manual, and a mount
//! namespace. There it finds its own copy of the certificate, and a `resolv.conf` that names the two [`NameServer`]s.
//! Sites share nothing, so each thread can have one. This needs all that [`Zones`] need.

mod name_server;
mod tls_files;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use tempfile::TempDir;

pub use self::name_server::NameServer;
pub use self::tls_files::TlsFiles;
use crate::zones::bind_mounts;
use crate::{Broker, BrokerOptions, Security, Zones, programs};

/// MQTT, MQTT over WebSocket, and the API.
const PORTS: [u16; 3] = [8883, 8084, 8090];
const NAME_SERVERS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 53, 1), Ipv4Addr::new(127, 0, 53, 2)];
/// Each node sees its own [`Broker::dir`] in place of this directory of the site.
const MACHINE: &str = "machine";

/// The operator's input to `ciqadamq init`.
#[derive(Debug, Clone)]
pub struct SiteOptions {
    /// the nodes' certificate; by default, an ECDSA certificate of a private authority
    pub tls: TlsFiles,
    /// further arguments, such as `--backend`
    pub init_args: Vec<String>,
}

impl Default for SiteOptions {
    fn default() -> Self {
        Self { tls: TlsFiles::issue(&Site::HOSTS), init_args: Vec::new() }
    }
}

/// All of a site but its nodes. [`Cluster::start_site`](crate::Cluster::start_site) creates one.
#[derive(Debug)]
pub struct Site {
    /// in the order of `resolv.conf`; while the first is silent, a look-up takes 5 s
    pub name_servers: [NameServer; 2],
    dir: TempDir,
}

impl Site {
    /// The names of the nodes 1, 2 and 3.
    pub const HOSTS: [&str; 3] = ["a.example.com", "b.example.com", "c.example.com"];
    /// The name of [`Zones::CLIENTS`], at which the nodes reach a server of the test.
    pub const BACKEND_HOST: &str = "app.example.com";
    pub(crate) const LINK_PORT: u16 = 5363;

    /// The directory that `init` has written, with `backend.env` and the `secrets` of all nodes.
    pub fn dir(&self) -> PathBuf {
        self.path("site")
    }

    /// Makes a program, such as a backend, resolve names as the nodes do.
    pub fn use_name_servers(&self, command: &mut Command) {
        bind_mounts(command, &self.resolver_mounts());
    }

    /// Runs `init`, and gives each node its files.
    #[track_caller]
    pub(crate) fn create(
        zones: &Arc<Zones>,
        plan: &SiteOptions,
        options: impl Fn(u8) -> BrokerOptions,
    ) -> (Self, Vec<Broker>) {
        let mut records: Vec<_> = Self::HOSTS.into_iter().zip((1..).map(Zones::address)).collect();
        records.push((Self::BACKEND_HOST, Zones::CLIENTS));
        let name_servers = NAME_SERVERS.map(|address| NameServer::start(zones, address, &records));
        let site = Self { name_servers, dir: TempDir::with_prefix("ciqadamq-site-").unwrap() };
        let resolv_conf = NAME_SERVERS.map(|address| format!("nameserver {address}\n")).concat();
        fs::write(site.path("resolv.conf"), resolv_conf).unwrap();
        // The machine's own file may prefer systemd-resolved.
        fs::write(site.path("nsswitch.conf"), "hosts: files dns\n").unwrap();
        site.init(plan, &options(1));
        let nodes: Vec<_> = zones.nodes().map(|n| site.node(zones, n, options(n))).collect();
        for node in &nodes {
            plan.tls.install(node.dir());
        }
        (site, nodes)
    }

    #[track_caller]
    fn init(&self, plan: &SiteOptions, first_node: &BrokerOptions) {
        let machine = self.path(MACHINE);
        plan.tls.install(&machine);
        let mut init = crate::command(&machine);
        init.envs(first_node.env.clone()).arg("init").arg(self.dir());
        init.args(["--preset", "chat", "--memory", "4GB", "--disk", "20GB"]);
        init.args(["--data-dir", "data", "--node", &Self::HOSTS.join(",")]);
        init.args(["--tls-cert", TlsFiles::CHAIN, "--tls-key", TlsFiles::KEY]);
        if plan.tls.ca.is_some() {
            init.args(["--tls-ca", TlsFiles::CA]);
        }
        programs::output(init.args(&plan.init_args));
    }

    fn node(&self, zones: &Arc<Zones>, n: u8, options: BrokerOptions) -> Broker {
        let read = |name: &str| fs::read_to_string(self.dir().join(name)).unwrap();
        let mut options = options.env("CIQADAMQ_CONFIG", "ciqadamq.toml");
        options.base_file = Some(read(&format!("node{n}.toml")));
        options.zone = Some((zones.clone(), n));
        options.mounts = self.resolver_mounts();
        options.mounts.push((".".into(), self.path(MACHINE)));
        let addresses = PORTS.map(|port| SocketAddr::from((Zones::address(n), port)));
        let mut node = Broker::at(addresses, read("secrets/api-token").trim(), options);
        node.security = Security::Tls;
        node.rest.security = Security::Tls;
        node
    }

    fn resolver_mounts(&self) -> Vec<(PathBuf, PathBuf)> {
        ["resolv.conf", "nsswitch.conf"].map(|name| (self.path(name), PathBuf::from("/etc").join(name))).into()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}
