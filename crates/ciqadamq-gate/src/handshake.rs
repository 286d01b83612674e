//! The steps from an accepted socket to an MQTT byte stream: PROXY header, TLS, WebSocket upgrade and CONNECT.

use std::io;
use std::net::{IpAddr, SocketAddr};

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::debug;

use crate::connection::{Door, DoorTls, NewConnection, Shared};
use crate::first_packet;
use crate::gate::{Stage, reached};
use crate::io::{ClientIo, finish};
use crate::metrics::{Failure, OpenGuard};
use crate::proxy::{self, Announced, canonical};
use crate::stream::{Accepted, CloseReason, Stream};
use crate::tls::explain;
use crate::tls::hello::{self, Greeting};
use crate::tls::records::TlsIo;
use crate::ws::{self, WebSocket, code};

/// Ends a handshake at its deadline or when the gate stops.
pub(crate) struct Limits {
    pub(crate) deadline: Instant,
    pub(crate) stage: watch::Receiver<Stage>,
}

impl Limits {
    pub(crate) async fn keep<T>(&mut self, step: impl Future<Output = T>) -> Result<T, Failure> {
        tokio::select! {
            biased;
            result = timeout_at(self.deadline, step) => result.map_err(|_| Failure::Timeout),
            () = reached(&mut self.stage, Stage::Closed) => Err(Failure::Shutdown),
        }
    }
}

/// Runs all steps. The connection counts as pending until they end.
///
/// `client` starts as the socket's peer, and is replaced as soon as a proxy names its client. The caller logs a failure with it.
pub(crate) async fn handshake(
    shared: &Shared,
    door: &Door,
    new: NewConnection,
    is_diverted: bool,
    limits: &mut Limits,
    client: &mut SocketAddr,
) -> Result<Accepted, Failure> {
    let config = &shared.config;
    let open = OpenGuard::new(&door.metrics.connections);
    let NewConnection { mut socket, peer, mut permit, .. } = new;
    if config.nodelay || is_diverted {
        // Fails only on a closed socket, which the next read reports.
        let _ = socket.set_nodelay(true);
    }
    let is_http_proxy = shared.is_http_proxy(door, peer.ip());
    let header = limits.keep(proxy_header(door, &mut socket, peer, is_http_proxy)).await??;
    let local = match header {
        Some(Announced::Proxied { source, destination }) => {
            *client = canonical(source);
            canonical(destination)
        }
        Some(Announced::Own) | None => canonical(socket.local_addr().map_err(|_| Failure::Closed)?),
    };
    // After a PROXY header, the request and its `X-Forwarded-For` come from the client itself.
    let is_forwarded = is_http_proxy && header.is_none();
    if !is_forwarded {
        permit.assign(client.ip()).map_err(Failure::Refused)?;
    }

    let mut io = match &door.tls {
        // Boxed so that connections without TLS do not pay for its state.
        Some(tls) => {
            let securing = secure(tls, client.ip(), socket, shared.config.tls_record_bytes_max, !is_diverted);
            limits.keep(Box::pin(securing)).await?.map_err(|cause| {
                if let Some(cause) = cause {
                    shared.metrics.log_handshake(door.name, *client, Failure::Tls, &explain(&cause));
                }
                Failure::Tls
            })?
        }
        None => ClientIo::Plain(socket),
    };
    let (websocket, mut first_bytes) = if door.transport.is_websocket() {
        let mut received = upgrade(&mut io, limits, is_forwarded.then_some(&mut *client)).await?;
        let mut websocket = Box::new(WebSocket::new());
        let payload = websocket.decode(&mut received);
        received.truncate(payload);
        (Some(websocket), received)
    } else {
        (None, Vec::new())
    };

    let mut stream = Stream::new(io, websocket, open);
    // A forwarded client meets its limit only after the upgrade. Without a response, its proxy would take the node for down.
    if let Err(reason) = permit.assign(client.ip()).map_err(Failure::Refused) {
        reject(&mut stream, reason).await;
        return Err(reason);
    }
    if is_diverted {
        stream.keep_pending(permit);
    } else {
        let connect = first_packet::collect(&mut stream, &mut first_bytes, config.max_packet_size, &mut permit);
        if let Err(reason) = limits.keep(connect).await.flatten() {
            drop(first_bytes);
            reject(&mut stream, reason).await;
            return Err(reason);
        }
    }
    debug!(listener = door.name, %client, "handshake complete");
    Ok(Accepted { stream, first_bytes, peer: *client, local, transport: door.transport, listener: door.name })
}

/// Tells a WebSocket client why its connection is closed. The other transports have no way to say so.
pub(crate) async fn reject(stream: &mut Stream, reason: Failure) {
    if !stream.is_websocket() {
        return;
    }
    match reason {
        _ if stream.websocket_end().is_some() => {}
        Failure::Timeout => stream.set_close_frame(code::POLICY, "no CONNECT in time"),
        Failure::NotConnect => stream.set_close_frame(code::PROTOCOL, "the first packet must be CONNECT"),
        Failure::Refused(_) => stream.set_close_frame(code::POLICY, "too many connections"),
        Failure::TooLarge => stream.set_close_reason(CloseReason::PacketTooLarge),
        Failure::Shutdown => stream.set_close_reason(CloseReason::GoingAway),
        _ => return,
    }
    finish(stream, &[]).await;
}

/// Reads the PROXY header, if this peer must send one. An HTTP proxy may leave it out, because it writes the first bytes
/// of such a connection itself.
async fn proxy_header(
    door: &Door,
    socket: &mut TcpStream,
    peer: SocketAddr,
    is_http_proxy: bool,
) -> Result<Option<Announced>, Failure> {
    if !door.proxy_protocol.expects(peer.ip()) || is_http_proxy && !proxy::starts_like_header(socket).await? {
        return Ok(None);
    }
    proxy::read_header(socket).await.map(Some)
}

/// Runs the TLS handshake. The error is `None` if the client has left without sending anything.
async fn secure(
    tls: &DoorTls,
    client: IpAddr,
    socket: TcpStream,
    configured_record_bytes: Option<usize>,
    is_mqtt: bool,
) -> Result<ClientIo, Option<io::Error>> {
    let Ok(Greeting::Bytes { record_bytes_max: requested }) = hello::peek(&socket).await else { return Err(None) };
    let limit = requested.into_iter().chain(configured_record_bytes).min();
    let acceptor = tls.acceptor.clone();
    let starts_small = is_mqtt && limit.is_none();
    let accept = move |socket| TlsIo::accept(acceptor.config(limit), socket, starts_small);
    Ok(ClientIo::Tls(Box::new(tls.pool.run(client, socket, accept).await?)))
}

/// Performs the WebSocket upgrade, and returns any bytes that followed the request. `X-Forwarded-For` replaces
/// `forwarded_client`, also if the request is refused.
async fn upgrade(
    io: &mut ClientIo,
    limits: &mut Limits,
    forwarded_client: Option<&mut SocketAddr>,
) -> Result<Vec<u8>, Failure> {
    match limits.keep(ws::upgrade(io, forwarded_client)).await? {
        Ok(granted) => {
            let answer = async {
                io.write_all(&granted.answer).await?;
                io.flush().await
            };
            limits.keep(answer).await?.map_err(|_| Failure::Closed)?;
            Ok(granted.rest)
        }
        Err(refused) => {
            if !refused.answer.is_empty() {
                finish(io, &refused.answer).await;
            }
            Err(refused.reason)
        }
    }
}
