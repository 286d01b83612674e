//! The heap memory of an idle connection, counted by the allocator. Of each client only the socket is kept, which
//! allocates nothing.
#![allow(clippy::unwrap_used, missing_docs)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ciqadamq_gate::{Gate, GateConfig, GateListener, ProxyProtocol, Transport};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::server::NoServerSessionStorage;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConfig, Stream};

struct Counting;

static LIVE: AtomicUsize = AtomicUsize::new(0);

// SAFETY: everything is left to the system's allocator; the counter does not allocate.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LIVE.fetch_add(layout.size(), Relaxed);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size(), Relaxed);
        // SAFETY: the caller's promises are passed on.
        unsafe { System.dealloc(ptr, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

const CONNECTIONS: usize = 100;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: h\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
    Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n";
/// CONNECT under a mask of zeros, as a WebSocket frame.
const CONNECT: &[u8] = b"\x82\x92\0\0\0\0\x10\x10\0\x04MQTT\x04\x02\0\x3c\0\x04test";
const PINGREQ: &[u8] = b"\x82\x82\0\0\0\0\xc0\0";
/// It fits into no buffer, so the gate has to keep some of it for a while.
static BURST: [u8; 200_000] = [0x55; 200_000];

/// Without a cache of sessions, whose size is limited and is not a cost of the connections.
fn tls_settings() -> (Arc<ServerConfig>, Arc<ClientConfig>) {
    let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let provider = Arc::new(ring::default_provider());
    let server = ServerConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
    let chain = vec![issued.cert.der().clone()];
    let mut server = server.with_no_client_auth().with_single_cert(chain, issued.signing_key.into()).unwrap();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    let mut roots = RootCertStore::empty();
    roots.add(issued.cert.der().clone()).unwrap();
    let client = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    (Arc::new(server), Arc::new(client.with_root_certificates(roots).with_no_client_auth()))
}

/// Logs in, reads `BURST` and sends a ping of its own.
fn talk(client: &mut (impl Read + Write)) {
    client.write_all(REQUEST).unwrap();
    let mut answer = [0; 1024];
    let n = client.read(&mut answer).unwrap();
    assert!(answer[..n].ends_with(b"\r\n\r\n"));
    client.write_all(CONNECT).unwrap();
    let mut left = BURST.len();
    while left > 0 {
        let mut head = [0; 4];
        client.read_exact(&mut head[..2]).unwrap();
        let mut len = usize::from(head[1]);
        if len == 126 {
            client.read_exact(&mut head[2..]).unwrap();
            len = usize::from(u16::from_be_bytes([head[2], head[3]]));
        }
        client.read_exact(&mut vec![0; len]).unwrap();
        left -= len;
    }
    client.write_all(PINGREQ).unwrap();
}

fn assert_idle_bytes(transport: Transport, bytes_max: usize) {
    // The counter is the whole process's.
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let _context = runtime.enter();
    let (tls, client_tls) = (transport == Transport::WebSocketTls).then(tls_settings).unzip();
    let addr = "127.0.0.1:0".parse().unwrap();
    let listener = GateListener { name: "ws", addr, transport, proxy_protocol: ProxyProtocol::Off, tls };
    let config = GateConfig { nodelay: true, ..GateConfig::new(vec![listener]) };
    let gate = Gate::bind(config, &prometheus::Registry::new()).unwrap();
    let addr = gate.local_addrs()[0].1;
    let (hand_over, accepted) = std::sync::mpsc::sync_channel(1);
    let _gate = gate.serve(Arc::new(move |client| hand_over.send(client.stream).unwrap()));

    let client = || {
        let mut socket = TcpStream::connect(addr).unwrap();
        socket.set_nodelay(true).unwrap();
        match client_tls.clone() {
            Some(config) => {
                let mut tls = ClientConnection::new(config, "localhost".try_into().unwrap()).unwrap();
                talk(&mut Stream::new(&mut tls, &mut socket));
            }
            None => talk(&mut socket),
        }
        socket
    };
    let mut kept = Vec::with_capacity(CONNECTIONS + 10);
    let mut connect = || {
        std::thread::scope(|scope| {
            let client = scope.spawn(client);
            let mut server = Box::new(accepted.recv().unwrap());
            runtime.block_on(async {
                server.write_all(&BURST).await.and(server.flush().await).unwrap();
                assert_eq!(server.read_u16().await.unwrap(), 0xc000);
            });
            kept.push((client.join().unwrap(), server));
        });
    };
    // The first ones fill the threads' and the runtime's own pools.
    for _ in 0..10 {
        connect();
    }
    let before = LIVE.load(Relaxed);
    for _ in 0..CONNECTIONS {
        connect();
    }
    let per_connection = || LIVE.load(Relaxed).saturating_sub(before) / CONNECTIONS;
    // The last connection's task may not be idle yet.
    let begin = Instant::now();
    while per_connection() > bytes_max && begin.elapsed() < Duration::from_secs(5) {
        std::thread::sleep(Duration::from_millis(5));
    }
    println!("{} bytes per idle connection", per_connection());
    assert!(per_connection() <= bytes_max, "{} bytes per idle connection", per_connection());
}

#[test]
fn idle_websocket_connection_costs_little_even_after_traffic() {
    assert_idle_bytes(Transport::WebSocket, 1024);
}

/// A read buffer of 4 KiB would exceed the limit.
#[test]
fn idle_tls_connection_keeps_no_buffer() {
    assert_idle_bytes(Transport::WebSocketTls, 5000);
}
