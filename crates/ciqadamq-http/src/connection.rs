//! One connection: its PROXY header, its TLS handshake, its requests and an upgrade.

use std::error::Error;
use std::future::pending;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use ciqadamq_gate::{Duplex, HandshakePool, read_proxy_source, skip_proxy_header};
use ciqadamq_memory_pool::SMALL_BYTES_MAX;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::body::{Body, Incoming};
use hyper::header::{CONNECTION, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::Service;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;

use crate::config::{ListenerConfig, ProxyHeader};
use crate::slots::{Queue, Slot};
use crate::takeover::Takeover;
use crate::wire::{Flags, Wire};

/// The limit of a request head, and the size of a connection's read buffer. The buffer alone would allow twice this,
/// because a head that the next read completes is accepted.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// How long a connection may be unused while others of its host wait. Closing it sooner would often cut a client's next request.
const IDLE_MAX: Duration = Duration::from_secs(1);

/// The two ends of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    /// The client's address. It comes from the PROXY header only with [`ProxyHeader::Required`].
    pub addr: SocketAddr,
    /// The listener's address.
    pub local_addr: SocketAddr,
    /// Whether the requests come over TLS.
    pub is_tls: bool,
}

pub(crate) struct Accepted {
    pub(crate) tcp: TcpStream,
    pub(crate) peer: Peer,
    pub(crate) slot: Slot,
}

/// A connection that is ready for its first request.
struct Opened {
    stream: Box<dyn Duplex>,
    peer: Peer,
    flags: Arc<Flags>,
    queue: Queue,
}

pub(crate) async fn serve<F, S, B>(
    accepted: Accepted,
    config: Arc<ListenerConfig>,
    pool: Arc<HandshakePool>,
    service_for: Arc<F>,
    mut stopping: watch::Receiver<bool>,
) where
    F: Fn(Peer) -> S,
    S: Service<Request<Incoming>, Response = Response<B>>,
    S::Future: Send + 'static,
    S::Error: Into<Box<dyn Error + Send + Sync>>,
    B: Body<Error: Into<Box<dyn Error + Send + Sync>>> + 'static,
{
    let opened = tokio::select! {
        opened = open(accepted, &config, &pool) => opened,
        () = stopped(&mut stopping) => return,
    };
    let Opened { stream, peer, flags, queue } = match opened {
        Ok(opened) => opened,
        Err(error) => return debug!(listener = config.name, %error, "HTTP connection closed before its first request"),
    };
    let takeover = Arc::new(Mutex::new(None));
    let requests = Arc::new(AtomicUsize::new(0));
    let service = Watched {
        handler: service_for(peer),
        peers_prefix: config.peers_prefix,
        flags,
        takeover: takeover.clone(),
        queue: queue.clone(),
        requests: requests.clone(),
    };
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(config.header_timeout)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_header_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    'requests: {
        let mut connection = pin!(connection);
        tokio::select! {
            outcome = connection.as_mut() => break 'requests report(&config, outcome),
            () = stopped(&mut stopping) => {}
            () = elapsed(config.age_max) => {}
            () = in_the_way(&queue, &requests) => {}
        }
        // The request in progress gets its response, and an idle connection ends at once.
        connection.as_mut().graceful_shutdown();
        tokio::select! {
            outcome = connection => report(&config, outcome),
            () = elapsed(config.age_max) => debug!(listener = config.name, "HTTP connection closed at its age limit"),
        }
    }
    // hyper's connection is dropped by now, so an upgrade that it did not complete fails at once.
    let takeover = takeover.lock().take();
    if let Some(takeover) = takeover {
        let stop = async move { stopped(&mut stopping).await };
        report(&config, takeover.run(stop.boxed()).await);
    }
}

async fn open(accepted: Accepted, config: &ListenerConfig, pool: &HandshakePool) -> io::Result<Opened> {
    let Accepted { mut tcp, mut peer, mut slot } = accepted;
    let header = config.proxy_protocol.expects(peer.addr.ip()).then_some(config.proxy_header);
    if header == Some(ProxyHeader::Required) {
        let source = timeout(config.header_timeout, read_proxy_source(&mut tcp)).await??;
        peer.addr = source.unwrap_or(peer.addr);
    }
    let queue = slot.assign(peer.addr.ip(), &tcp).await?;
    let read_ahead = match header {
        Some(ProxyHeader::Skipped) => timeout(config.header_timeout, skip_proxy_header(&mut tcp)).await??,
        _ => Vec::new(),
    };
    // Responses are small and written whole. A connection works without the option too.
    if let Err(error) = tcp.set_nodelay(true) {
        debug!(listener = config.name, %error, "TCP_NODELAY could not be set");
    }
    let write_timeout = config.write_timeout;
    let Some(tls) = config.tls.clone() else {
        let wire = Wire::new(tcp, read_ahead, write_timeout, slot);
        return Ok(Opened { flags: wire.flags(), stream: Box::new(wire), peer, queue });
    };
    let securing = async {
        if read_ahead.is_empty() {
            tcp.readable().await?;
        }
        pool.run(peer.addr.ip(), tcp, move |tcp| tls.accept(Wire::new(tcp, read_ahead, write_timeout, slot))).await
    };
    let stream = timeout(config.header_timeout, securing).await??;
    Ok(Opened { flags: stream.get_ref().0.flags(), stream: Box::new(stream), peer, queue })
}

/// Completes when a connection that has had a request gets no further one, while others of its host wait.
async fn in_the_way(queue: &Queue, requests: &AtomicUsize) {
    loop {
        let before = requests.load(Ordering::Relaxed);
        sleep(IDLE_MAX).await;
        if before > 0 && before == requests.load(Ordering::Relaxed) && !queue.is_empty() {
            return;
        }
    }
}

async fn stopped(stopping: &mut watch::Receiver<bool>) {
    // An error means that the listener is gone, which is a stop too.
    drop(stopping.wait_for(|is_stopping| *is_stopping).await);
}

async fn elapsed(limit: Option<Duration>) {
    match limit {
        Some(limit) => sleep(limit).await,
        None => pending().await,
    }
}

fn report(config: &ListenerConfig, outcome: hyper::Result<()>) {
    if let Err(error) = outcome {
        debug!(listener = config.name, %error, "HTTP connection ended early");
    }
}

/// Notices responses that upgrade their connection, or end it while the client may still be sending. Makes a response
/// the last one if other connections of the host wait.
struct Watched<H> {
    handler: H,
    peers_prefix: Option<&'static str>,
    flags: Arc<Flags>,
    takeover: Arc<Mutex<Option<Takeover>>>,
    queue: Queue,
    requests: Arc<AtomicUsize>,
}

impl<H, B> Service<Request<Incoming>> for Watched<H>
where
    H: Service<Request<Incoming>, Response = Response<B>>,
    H::Future: Send + 'static,
{
    type Response = Response<B>;
    type Error = H::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let may_be_large = request.body().size_hint().exact().is_none_or(|bytes| bytes > SMALL_BYTES_MAX as u64);
        if may_be_large && !self.peers_prefix.is_some_and(|prefix| request.uri().path().starts_with(prefix)) {
            self.flags.has_large_body.store(true, Ordering::Relaxed);
        }
        let answer = self.handler.call(request);
        let flags = self.flags.clone();
        let takeover = self.takeover.clone();
        let queue = self.queue.clone();
        async move {
            let mut response = answer.await?;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                *takeover.lock() = response.extensions_mut().remove();
            } else if response.headers().contains_key(CONNECTION) {
                flags.lingers.store(true, Ordering::Relaxed);
            } else if !queue.is_empty() {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        }
        .boxed()
    }
}
