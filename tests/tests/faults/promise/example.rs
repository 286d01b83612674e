//! `examples/chat-http` behind nginx, as the backend of the [`Site`] that the manual recommends.
//!
//! The nodes post to nginx by its name and over TLS. The application takes all its settings from the `backend.env` of
//! `init`, and has the same name servers as the nodes.

pub mod faults;
mod server;

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use ciqadamq_tests::{BrokerOptions, Cluster, Site, SiteOptions, TlsFiles, Zones, programs, request};
use tempfile::TempDir;

use self::server::Server;
use super::{runs_without, userids};

const DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/chat-http");
/// `nginx.conf` has both ports too. They are free, because the site has its own network.
const APP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8000);
const NGINX: SocketAddr = SocketAddr::new(IpAddr::V4(Zones::CLIENTS), 443);

/// The backend's machine.
pub struct Example {
    app: Server,
    _nginx: Server,
    dir: TempDir,
}

impl Example {
    /// Starts the nodes, and then their backend.
    pub fn start_with_site() -> (Cluster, Self) {
        let dir = TempDir::with_prefix("ciqadamq-backend-").unwrap();
        TlsFiles::issue(&[Site::BACKEND_HOST]).install(dir.path());
        let cluster = start_nodes(&dir.path().join(TlsFiles::CA));
        let app = start_app(cluster.site(), dir.path());
        (cluster, Self { app, _nginx: start_nginx(dir.path()), dir })
    }

    /// The address of the node that has posted the latest letter. Other nodes may post the events.
    fn latest_poster(&self) -> Ipv4Addr {
        let log = fs::read_to_string(self.dir.path().join("letters.log")).unwrap();
        log.lines().next_back().expect("nginx has passed a letter on").parse().unwrap()
    }

    /// The number of nginx's responses with this status.
    fn responses_with(&self, status: u16) -> usize {
        let log = fs::read_to_string(self.dir.path().join("statuses.log")).unwrap();
        log.lines().filter(|line| line.parse() == Ok(status)).count()
    }
}

fn start_nodes(backend_ca: &Path) -> Cluster {
    let init_args = vec![format!("--backend=https://{}/events", Site::BACKEND_HOST)];
    // docs/init.md prescribes this edit for a backend with a private authority.
    let mut edits = BrokerOptions::new().set("http_groups.backend.ca_file", backend_ca.display().to_string());
    if runs_without("work-queue") {
        edits = edits.set("http_groups.backend.ordered", false);
    }
    let mut cluster = Cluster::prepare_site(&SiteOptions { init_args, ..SiteOptions::default() }, |_| edits.clone());
    cluster.launch();
    cluster
}

fn start_app(site: &Site, dir: &Path) -> Server {
    let mut command = programs::chat_python();
    command.arg(programs::script("work/chat_http.py")).arg(site.dir().join("backend.env"));
    command.arg(format!("--listen={APP}"));
    command.env("PYTHONPATH", DIR).env("USERIDS", userids().join(","));
    site.use_name_servers(&mut command);
    let app = Server::start(command, APP, dir.join("app.log"));
    let unsigned = request(APP, "POST", "/events", &[], Some(br#"{"type": "unknown"}"#)).unwrap();
    assert_eq!(unsigned.status, 401);
    app
}

fn start_nginx(dir: &Path) -> Server {
    fs::write(dir.join("nginx.conf"), include_str!("example/nginx.conf")).unwrap();
    let mut command = programs::find("nginx");
    command.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir);
    Server::start(command, NGINX, dir.join("nginx.log"))
}
