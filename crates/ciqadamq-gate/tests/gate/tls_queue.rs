//! The order of TLS handshakes. The gate shares the test's thread, so it finds all clients at once when the test waits.

use std::io::Write as _;
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_gate::{GateConfig, GateListener, Transport};
use tokio::sync::mpsc;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore};

use super::support::{CONNECT, Site, listener, send, site_with, soon};
use super::tls::Files;

const CROWD: u8 = 60;

/// Makes each signature take a whole slice, and reports the server name that its client has asked for.
#[derive(Debug)]
struct SlowKey {
    key: Arc<dyn ResolvesServerCert>,
    signed: mpsc::UnboundedSender<String>,
}

impl ResolvesServerCert for SlowKey {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        std::thread::sleep(Duration::from_millis(10));
        self.signed.send(hello.server_name()?.into()).unwrap();
        self.key.resolve(hello)
    }
}

fn start(files: &Files) -> (Site, mpsc::UnboundedReceiver<String>) {
    let (signed, names) = mpsc::unbounded_channel();
    let mut tls = Arc::unwrap_or_clone(files.server(false));
    tls.cert_resolver = Arc::new(SlowKey { key: tls.cert_resolver.clone(), signed });
    let tls = Some(Arc::new(tls));
    let doors = ["door", "other"].map(|name| GateListener { tls: tls.clone(), ..listener(name, Transport::Tls, true) });
    (site_with(GateConfig { connect_timeout: Duration::from_secs(3600), ..GateConfig::new(doors.into()) }), names)
}

fn hello(name: &'static str) -> Vec<u8> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let config = builder.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let mut bytes = Vec::new();
    ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap().write_tls(&mut bytes).unwrap();
    bytes
}

fn proxy_header(host: u8) -> Vec<u8> {
    format!("PROXY TCP4 203.0.113.{host} 192.0.2.1 4000 8883\r\n").into_bytes()
}

fn arrive(site: &Site, listener: &str, host: u8, bytes: &[u8]) -> TcpStream {
    let mut socket = TcpStream::connect(site.addr(listener)).unwrap();
    socket.write_all(&[&proxy_header(host), bytes].concat()).unwrap();
    socket
}

#[tokio::test]
async fn a_crowd_does_not_hold_up_another_address_or_listener() {
    for (addresses, listener) in [(1, "door"), (CROWD, "other")] {
        let (site, mut signed) = start(&Files::new());
        let _crowd: Vec<_> = (0..CROWD).map(|n| arrive(&site, "door", n % addresses, &hello("crowd"))).collect();
        let _last = arrive(&site, listener, CROWD, &hello("last"));
        let mut ahead = 0;
        while soon(signed.recv()).await.unwrap() != "last" {
            ahead += 1;
        }
        assert!(ahead < CROWD / 6, "{ahead} were ahead on {listener}");
        assert!(site.metric("ciqadamq_gate_tls_waiting", &[("listener", "door")]) > f64::from(CROWD / 2));
    }
}

#[tokio::test]
async fn clients_that_stall_in_their_handshakes_keep_nobody_out() {
    let files = Files::new();
    let (site, mut signed) = start(&files);
    let hello = hello("stalled");
    let lengths = [0, hello.len() / 2, hello.len()].repeat(10);
    let _stalled: Vec<_> = lengths.into_iter().map(|len| arrive(&site, "door", 1, &hello[..len])).collect();
    for _ in 0..10 {
        soon(signed.recv()).await.unwrap();
    }
    site.wait_for_metric("ciqadamq_gate_tls_waiting", &[], 0.0).await;

    let mut socket = site.connect().await;
    send(&mut socket, &proxy_header(1)).await;
    let mut client = files.secure(socket, None).await.unwrap();
    send(&mut client, CONNECT).await;
    let _server = site.client().await;
    site.wait_for_open(31.0).await;
}
