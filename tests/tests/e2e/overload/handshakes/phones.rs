//! Thousands of TLS clients with persistent sessions. They share one thread, so that they leave CPU time to the nodes.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Cluster, Site, Version, Zones, programs};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::client::Resumption;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use super::PATIENCE;

/// The phones' addresses, which exist only in the namespaces of the site.
const NETWORK: &str = "10.84.0.0/24";
/// The defaults of MQTT.js.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// This many phones connect at once before the storm.
const CALM_BATCH: usize = 200;

pub struct Phones {
    phones: Vec<Arc<Phone>>,
    connections: Vec<Connection>,
    runtime: Runtime,
}

pub struct Storm {
    /// From the first lost connection to the last CONNACK.
    pub took: Duration,
    pub retries: u32,
}

struct Phone {
    address: Ipv4Addr,
    connect: Vec<u8>,
    tls: TlsConnector,
}

struct Connection {
    phone: Arc<Phone>,
    stream: TlsStream<TcpStream>,
    is_resumed: bool,
    began: Instant,
    retries: u32,
}

impl Phones {
    /// Creates one user for each address.
    pub fn new(site: &Cluster, ca: &str, count: usize, addresses: u8) -> Self {
        add_routes(site);
        let tls = connector(ca);
        let users: Vec<_> = (1..=addresses).map(|host| (host, site[1].user(&format!("u{host}")))).collect();
        let phones = users.iter().cycle().take(count).enumerate().map(|(number, (host, user))| {
            let connect = user.connect(Version::V311, &format!("phone{number}")).persistent(3600).keep_alive(300);
            Arc::new(Phone { address: Ipv4Addr::new(10, 84, 0, *host), connect: connect.encode(), tls: tls.clone() })
        });
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        Self { phones: phones.collect(), connections: Vec::new(), runtime }
    }

    pub fn connect(&mut self, node: SocketAddr) {
        for batch in self.phones.chunks(CALM_BATCH) {
            self.connections.extend(run_all(&self.runtime, batch.iter().map(|phone| phone.clone().connect(node))));
        }
    }

    /// Each phone waits for the end of its connection, and then resumes its session on one of these nodes.
    pub fn fail_over(&mut self, nodes: [SocketAddr; 2]) -> Storm {
        let moves = self.connections.drain(..).zip(nodes.into_iter().cycle()).map(|(mut old, node)| async move {
            old.stream.read_u8().await.unwrap_err();
            drop(old.stream);
            old.phone.connect(node).await
        });
        self.connections = run_all(&self.runtime, moves);
        assert!(self.connections.iter().all(|connection| connection.is_resumed));
        Storm {
            took: self.connections.iter().map(|connection| connection.began).min().unwrap().elapsed(),
            retries: self.connections.iter().map(|connection| connection.retries).sum(),
        }
    }

    /// Checks that all are still connected.
    pub fn ping(self) {
        let pings = self.connections.into_iter().map(|mut connection| async move {
            connection.stream.write_all(&[0xc0, 0]).await.unwrap();
            assert_eq!(connection.stream.read_u16().await.unwrap(), 0xd000);
        });
        run_all(&self.runtime, pings);
    }
}

impl Phone {
    async fn connect(self: Arc<Self>, node: SocketAddr) -> Connection {
        let began = Instant::now();
        let mut retries = 0;
        loop {
            match timeout(CONNECT_TIMEOUT, self.try_connect(node)).await {
                Ok(Ok((stream, [0x20, 2, flags, 0]))) => {
                    return Connection { phone: self.clone(), stream, is_resumed: flags == 1, began, retries };
                }
                failure => assert!(began.elapsed() < PATIENCE / 2, "a phone stays out: {failure:?}"),
            }
            retries += 1;
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Returns the CONNACK too.
    async fn try_connect(&self, node: SocketAddr) -> io::Result<(TlsStream<TcpStream>, [u8; 4])> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((self.address, 0).into())?;
        socket.set_nodelay(true)?;
        let socket = socket.connect(node).await?;
        let mut stream = self.tls.connect(Site::HOSTS[0].try_into().unwrap(), socket).await?;
        stream.write_all(&self.connect).await?;
        let mut connack = [0; 4];
        stream.read_exact(&mut connack).await?;
        Ok((stream, connack))
    }
}

fn run_all<F>(runtime: &Runtime, tasks: impl Iterator<Item = F>) -> Vec<F::Output>
where
    F: Future<Output: Send> + Send + 'static,
{
    runtime.block_on(async { timeout(PATIENCE, tasks.collect::<JoinSet<_>>().join_all()).await.unwrap() })
}

fn add_routes(site: &Cluster) {
    let zones = site.zones().unwrap();
    let add = |route: String| programs::output(programs::find("ip").args(["route", "add"]).args(route.split(' ')));
    add(format!("local {NETWORK} dev lo"));
    for node in site.ids() {
        zones.inside(node, || Ok(add(format!("{NETWORK} via {}", Zones::CLIENTS)))).unwrap();
    }
}

fn connector(ca: &str) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let mut config = builder.with_root_certificates(roots).with_no_client_auth();
    // The phones would otherwise use each other's tickets, and need no signature.
    config.resumption = Resumption::disabled();
    Arc::new(config).into()
}
