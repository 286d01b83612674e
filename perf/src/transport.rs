//! The byte stream under an MQTT connection: TCP, TLS, or a WebSocket on either.

use std::io;
use std::net::SocketAddr;

use futures_util::{SinkExt as _, StreamExt as _};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_tungstenite::tungstenite::protocol::WebSocketConfig;
use tokio_tungstenite::tungstenite::{ClientRequestBuilder, Message};
use tokio_tungstenite::{WebSocketStream, client_async_with_config};

/// The library's default of 128 KiB per connection is too much for thousands of clients.
const READ_BUFFER_BYTES: usize = 4096;

/// How a client connects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Tcp,
    Tls,
    WebSocket,
    WebSocketTls,
}

impl Transport {
    pub fn has_tls(self) -> bool {
        matches!(self, Self::Tls | Self::WebSocketTls)
    }
}

/// A broker's listeners, one of each kind per node.
#[derive(Debug, Clone)]
pub struct Listeners {
    pub tcp: Vec<SocketAddr>,
    /// A broker has one listener with TLS, which speaks WebSocket if the subscribers do.
    pub tls: Vec<SocketAddr>,
    pub websocket: Vec<SocketAddr>,
}

impl Listeners {
    /// The listener for client number `client`. Clients are spread evenly over the nodes.
    pub fn for_client(&self, transport: Transport, client: usize) -> io::Result<SocketAddr> {
        let addrs = match transport {
            Transport::Tcp => &self.tcp,
            Transport::Tls | Transport::WebSocketTls => &self.tls,
            Transport::WebSocket => &self.websocket,
        };
        let addr = client.checked_rem(addrs.len()).map(|node| addrs[node]);
        addr.ok_or_else(|| io::Error::other(format!("the broker has no {transport:?} listener")))
    }
}

/// An open connection.
pub enum Stream {
    Tcp(TcpStream),
    Tls(Box<TlsStream<TcpStream>>),
    WebSocket(Box<WebSocketStream<Box<dyn Duplex>>>),
}

/// The connection under a WebSocket.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

impl Stream {
    /// Connects. WebSocket uses the path `/mqtt` and the subprotocol `mqtt` (MQTT 3.1.1 §6).
    pub async fn connect(addr: SocketAddr, transport: Transport) -> io::Result<Self> {
        let socket = TcpStream::connect(addr).await?;
        socket.set_nodelay(true)?;
        let socket: Box<dyn Duplex> = match transport {
            Transport::Tcp => return Ok(Self::Tcp(socket)),
            Transport::Tls => return Ok(Self::Tls(Box::new(crate::tls::connect(socket).await?))),
            Transport::WebSocket => Box::new(socket),
            Transport::WebSocketTls => Box::new(crate::tls::connect(socket).await?),
        };
        let uri = format!("ws://{addr}/mqtt").parse().map_err(io::Error::other)?;
        let request = ClientRequestBuilder::new(uri).with_sub_protocol("mqtt");
        let config = WebSocketConfig::default().read_buffer_size(READ_BUFFER_BYTES);
        let (stream, _) = client_async_with_config(request, socket, Some(config)).await.map_err(io::Error::other)?;
        Ok(Self::WebSocket(Box::new(stream)))
    }

    /// Writes all of `bytes`, as one frame on WebSocket.
    pub async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => socket.write_all(bytes).await,
            Self::Tls(stream) => {
                stream.write_all(bytes).await?;
                stream.flush().await
            }
            Self::WebSocket(stream) => stream.send(Message::binary(bytes.to_vec())).await.map_err(io::Error::other),
        }
    }

    /// Appends received bytes to `input`; a control frame adds none. The end of the stream is an error. Cancel safe.
    pub async fn read(&mut self, input: &mut Vec<u8>) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => {
                if socket.read_buf(input).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            Self::Tls(stream) => {
                if stream.read_buf(input).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            Self::WebSocket(stream) => match stream.next().await.transpose().map_err(io::Error::other)? {
                Some(Message::Binary(bytes)) => input.extend_from_slice(&bytes),
                Some(Message::Text(_)) => return Err(io::Error::other("the broker sent a WebSocket text frame")),
                Some(Message::Close(_)) | None => return Err(io::ErrorKind::UnexpectedEof.into()),
                Some(Message::Ping(_) | Message::Pong(_) | Message::Frame(_)) => {}
            },
        }
        Ok(())
    }
}
