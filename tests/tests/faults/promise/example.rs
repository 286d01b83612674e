//! `examples/chat-http` behind nginx, as the backend of the [`Site`] that the manual recommends.
//!
//! The nodes post to nginx by its name and over TLS. The application's three instances share their database. They take
//! all their settings from the `backend.env` of `init`, and have the same name servers as the nodes.

mod device_faults;
pub mod faults;
mod old_disks;
mod proxy_faults;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use ciqadamq_tests::{BrokerOptions, Cluster, Server, Signal, Site, SiteOptions, TlsFiles, Zones, programs, request};
use tempfile::TempDir;

use super::apps::RELAY_HOST;
use super::{runs_without, userids};
use crate::violations::PATIENCE;

pub const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/chat-http");
/// The instances create a login with this password for each user.
pub const PASSWORD: &str = "the password of every app";
/// `nginx.conf` has all ports too. They are free, because the site has its own network.
const INSTANCE_PORTS: [u16; 3] = [8001, 8002, 8003];
const NGINX: SocketAddr = SocketAddr::new(IpAddr::V4(Zones::CLIENTS), 443);
/// nginx and the instances look for files in this directory at each request.
const FAULTS_DIR: &str = "faults";

/// The backend's machine.
pub struct Example {
    has_batches: bool,
    instances: [Server; 3],
    _nginx: Server,
    dir: TempDir,
}

impl Example {
    /// Starts the nodes, and then their backend.
    pub fn start_with_site(has_batches: bool) -> (Cluster, Self) {
        let dir = TempDir::with_prefix("ciqadamq-backend-").unwrap();
        fs::create_dir(dir.path().join(FAULTS_DIR)).unwrap();
        TlsFiles::issue(&[Site::BACKEND_HOST]).install(dir.path());
        let cluster = start_nodes(&dir.path().join(TlsFiles::CA), has_batches);
        let instances = INSTANCE_PORTS.map(|port| start_instance(cluster.site(), dir.path(), port));
        (cluster, Self { has_batches, instances, _nginx: start_nginx(dir.path()), dir })
    }

    /// The certificate of the authority that has issued nginx's, in PEM format.
    pub fn authority(&self) -> String {
        fs::read_to_string(self.dir.path().join(TlsFiles::CA)).unwrap()
    }

    fn signal(&self, signal: Signal) {
        self.instances.iter().for_each(|instance| instance.signal(signal));
    }

    fn kill(&mut self) {
        self.instances.iter_mut().for_each(Server::kill);
    }

    fn start_again(&mut self) {
        self.instances.iter_mut().for_each(Server::start_again);
    }

    fn begin_fault(&self, name: &str) {
        fs::write(self.dir.path().join(FAULTS_DIR).join(name), "").unwrap();
    }

    fn end_fault(&self, name: &str) {
        fs::remove_file(self.dir.path().join(FAULTS_DIR).join(name)).unwrap();
    }

    /// The address of the node that has posted the latest letter. Other nodes may post the events.
    fn latest_poster(&self) -> Ipv4Addr {
        let log = fs::read_to_string(self.dir.path().join("letters.log")).unwrap();
        log.lines().next_back().expect("nginx has passed a letter on").parse().unwrap()
    }

    /// The number of nginx's responses with this status, which a space and a content type may follow.
    fn responses_with(&self, response: &str) -> usize {
        let log = fs::read_to_string(self.dir.path().join("responses.log")).unwrap();
        log.lines().filter(|line| line.starts_with(response)).count()
    }
}

fn start_nodes(backend_ca: &Path, has_batches: bool) -> Cluster {
    let init_args = vec![format!("--backend=https://{}/events", Site::BACKEND_HOST)];
    // docs/init.md prescribes this edit for a backend with a private authority.
    let mut edits = BrokerOptions::new().set("http_groups.backend.ca_file", backend_ca.display().to_string());
    edits = edits.set("http_groups.backend.batches", has_batches);
    // A node must still wait for the CONNECT that a relay holds back, even on a busy machine.
    edits = edits.set("mqtt.connect_timeout_secs", 2 * PATIENCE.as_secs() as i64);
    if runs_without("work-queue") {
        edits = edits.set("http_groups.backend.ordered", false);
    }
    let tls = TlsFiles::issue(&[&Site::HOSTS[..], &[RELAY_HOST]].concat());
    let mut cluster = Cluster::prepare_site(&SiteOptions { tls, init_args }, |_| edits.clone());
    cluster.launch();
    cluster
}

fn start_instance(site: &Site, dir: &Path, port: u16) -> Server {
    let addr = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut command = programs::chat_python();
    command.arg(programs::script("work/chat_http.py")).arg(site.dir().join("backend.env"));
    command.arg(format!("--listen={addr}"));
    command.env("PYTHONPATH", DIR).env("USERIDS", userids().join(",")).env("PASSWORD", PASSWORD);
    command.env("BROKEN_FILE", dir.join(FAULTS_DIR).join(broken_file(port)));
    site.use_name_servers(&mut command);
    let instance = Server::start(command, addr, dir.join(format!("instance-{port}.log")));
    let unsigned = request(addr, "POST", "/events", &[], Some(br#"{"type": "unknown"}"#)).unwrap();
    assert_eq!(unsigned.status, 401);
    instance
}

fn broken_file(port: u16) -> String {
    format!("broken-{port}")
}

fn start_nginx(dir: &Path) -> Server {
    fs::write(dir.join("nginx.conf"), include_str!("example/nginx.conf")).unwrap();
    let mut command = programs::find("nginx");
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir);
    Server::start(command, NGINX, dir.join("nginx.log"))
}
