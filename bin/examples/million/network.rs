//! In-memory connections between the clients' thread and the node. An idle one has no buffer, and a write never waits.

use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::{io, mem};

use ciqadamq::EmbeddedNode;
use ciqadamq_gate::{Accepted, Handler, Stream, Transport};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::runtime::Handle;

/// The memory of one client's connection.
pub const LINK_BYTES: usize = size_of::<Mutex<Link>>() + size_of::<NodeEnd>();

/// The clients' end of all connections. Clients are numbered, and each has at most one connection.
pub struct Network {
    shared: Arc<Shared>,
    handler: Handler,
    runtime: &'static Handle,
}

/// What the node has written to all clients.
#[derive(Default)]
pub struct Output {
    pub bytes: Vec<u8>,
    /// The parts of `bytes`, in order.
    pub writes: Vec<Write>,
}

pub struct Write {
    pub client: usize,
    /// 0 if the node has closed the connection.
    pub len: usize,
    generation: u32,
}

struct Shared {
    links: Vec<Mutex<Link>>,
    output: Mutex<Output>,
}

#[derive(Default)]
struct Link {
    /// Rises when the client closes its connection.
    generation: u32,
    input: Vec<u8>,
    reader: Option<Waker>,
}

struct NodeEnd {
    shared: Arc<Shared>,
    client: u32,
    generation: u32,
}

impl Network {
    pub fn new(node: &EmbeddedNode, clients: usize) -> Self {
        let links: Vec<Mutex<Link>> = (0..clients).map(|_| Mutex::default()).collect();
        let shared = Arc::new(Shared { links, output: Mutex::default() });
        Self { shared, handler: node.handler(), runtime: node.runtime() }
    }

    /// Hands the node a connection with its CONNECT. Each client has an address of its own.
    pub fn open(&self, client: usize, connect: Vec<u8>) {
        let generation = self.shared.links[client].lock().generation;
        let end = NodeEnd { shared: self.shared.clone(), client: client as u32, generation };
        let address = Ipv4Addr::from_bits(Ipv4Addr::LOCALHOST.to_bits() + end.client);
        let _entered = self.runtime.enter();
        (self.handler)(Accepted {
            stream: Stream::without_socket(end),
            first_bytes: connect,
            peer: SocketAddr::from((address, 50_000)),
            local: SocketAddr::from((Ipv4Addr::LOCALHOST, 1883)),
            transport: Transport::Tcp,
            listener: "memory",
        });
    }

    pub fn send(&self, client: usize, bytes: &[u8]) {
        self.change(client, |link| link.input.extend_from_slice(bytes));
    }

    /// The node loses what it has not read, as after a reset.
    pub fn close(&self, client: usize) {
        self.change(client, |link| {
            link.generation += 1;
            link.input = Vec::new();
        });
    }

    pub fn take_output(&self) -> Output {
        mem::take(&mut self.shared.output.lock())
    }

    /// Whether the client still has the connection of this write.
    pub fn is_current(&self, write: &Write) -> bool {
        self.shared.links[write.client].lock().generation == write.generation
    }

    fn change(&self, client: usize, change: impl FnOnce(&mut Link)) {
        let reader = {
            let link: &mut Link = &mut self.shared.links[client].lock();
            change(link);
            link.reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
    }
}

impl NodeEnd {
    fn push(&self, bytes: &[u8]) {
        let output: &mut Output = &mut self.shared.output.lock();
        output.bytes.extend_from_slice(bytes);
        output.writes.push(Write { client: self.client as usize, len: bytes.len(), generation: self.generation });
    }
}

impl AsyncRead for NodeEnd {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let link: &mut Link = &mut self.shared.links[self.client as usize].lock();
        if link.generation != self.generation {
            return Poll::Ready(Ok(()));
        }
        if link.input.is_empty() {
            link.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let len = link.input.len().min(buf.remaining());
        buf.put_slice(&link.input[..len]);
        link.input = link.input[len..].to_vec();
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for NodeEnd {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if !bytes.is_empty() {
            self.push(bytes);
        }
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.push(&[]);
        Poll::Ready(Ok(()))
    }
}
