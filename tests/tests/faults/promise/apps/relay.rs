//! The network of one device: a TCP proxy before each node, which can cut or silence a connection, or delay its CONNECT.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};
use std::thread;

const BUFFER_BYTES: usize = 16 * 1024;
/// The client's end of a TLS 1.3 handshake has at most this size. Further bytes are its CONNECT.
const HANDSHAKE_END_BYTES: usize = 80;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Direction {
    ToNode,
    ToDevice,
}

/// Dropping the relay closes its ports. A connection's threads end with the connection.
pub struct Relay {
    addresses: Vec<SocketAddr>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The direction of the next cut, and the number of bytes that still pass before it.
    cut: Option<(Direction, usize)>,
    cuts: Vec<Direction>,
    /// The number of times that the device has changed its network.
    network: u64,
    holds_next_connect: bool,
    /// The connection to a node, and the bytes that the node has yet to get.
    held: Option<(TcpStream, Vec<u8>)>,
}

struct Connection {
    device: TcpStream,
    node: TcpStream,
    /// The node does not learn that the device has closed its side.
    is_half_open: AtomicBool,
    /// The value of [`State::network`] at the start.
    network: u64,
    state: Arc<Mutex<State>>,
}

impl Relay {
    pub fn start(nodes: impl Iterator<Item = SocketAddr>) -> Self {
        let state = Arc::default();
        let mut addresses = Vec::new();
        for node in nodes {
            let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            addresses.push(listener.local_addr().unwrap());
            let state = Arc::downgrade(&state);
            thread::spawn(move || accept(&listener, node, &state));
        }
        Self { addresses, state }
    }

    pub fn ports(&self) -> impl Iterator<Item = u16> {
        self.addresses.iter().map(SocketAddr::port)
    }

    /// Ends the connection after this many further bytes. A node does not notice a cut on the way to the device.
    pub fn cut_after(&self, direction: Direction, bytes: usize) {
        self.state.lock().unwrap().cut = Some((direction, bytes));
    }

    /// The present connections lose all further bytes, and stay open. New connections work.
    pub fn change_network(&self) {
        self.state.lock().unwrap().network += 1;
    }

    /// The cuts that have happened.
    pub fn cuts(&self) -> Vec<Direction> {
        self.state.lock().unwrap().cuts.clone()
    }

    /// Holds back the CONNECT of the next connection, as a node does that is paused after the TLS handshake.
    /// This does not work with WebSocket.
    pub fn hold_next_connect(&self) {
        let mut state = self.state.lock().unwrap();
        state.cut = None;
        state.holds_next_connect = true;
    }

    pub fn holds_connect(&self) -> bool {
        self.state.lock().unwrap().held.as_ref().is_some_and(|(_, bytes)| bytes.len() > HANDSHAKE_END_BYTES)
    }

    /// Passes the CONNECT on. The node's connection stays open until the caller drops it.
    pub fn release_connect(&self) -> io::Result<TcpStream> {
        let (mut node, bytes) = self.state.lock().unwrap().held.take().ok_or(io::ErrorKind::NotFound)?;
        node.write_all(&bytes)?;
        Ok(node)
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // A listener notices the end only when it accepts a connection.
        self.state = Arc::default();
        self.addresses.iter().for_each(|address| drop(TcpStream::connect(address)));
    }
}

fn accept(listener: &TcpListener, node: SocketAddr, state: &Weak<Mutex<State>>) {
    for device in listener.incoming().map_while(Result::ok) {
        let Some(state) = state.upgrade() else { return };
        // An error closes the device's connection, which is all that the device needs to know.
        thread::spawn(move || Connection::open(device, node, state).and_then(|connection| connection.run()).ok());
    }
}

impl Connection {
    fn open(device: TcpStream, node: SocketAddr, state: Arc<Mutex<State>>) -> io::Result<Self> {
        let node = TcpStream::connect(node)?;
        device.set_nodelay(true)?;
        node.set_nodelay(true)?;
        let network = state.lock().unwrap().network;
        Ok(Self { device, node, is_half_open: AtomicBool::new(false), network, state })
    }

    fn is_on_old_network(&self) -> bool {
        self.network != self.state.lock().unwrap().network
    }

    fn run(&self) -> io::Result<()> {
        let is_held = std::mem::take(&mut self.state.lock().unwrap().holds_next_connect);
        thread::scope(|scope| {
            scope.spawn(|| self.carry_to_device());
            if is_held { self.hold_connect() } else { self.carry_to_node() }
        })
    }

    /// Every outcome ends the device's connection, so the errors do not matter.
    fn carry_to_device(&self) {
        self.carry(Direction::ToDevice, &self.node, &self.device).ok();
        self.device.shutdown(Shutdown::Both).ok();
        io::copy(&mut &self.node, &mut io::sink()).ok();
    }

    fn carry_to_node(&self) -> io::Result<()> {
        let carried = self.carry(Direction::ToNode, &self.device, &self.node);
        if !self.is_half_open.load(SeqCst) && !self.is_on_old_network() {
            self.node.shutdown(Shutdown::Both)?;
        }
        carried
    }

    /// Copies until the end or a cut.
    fn carry(&self, direction: Direction, mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
        let mut buffer = [0; BUFFER_BYTES];
        while let len @ 1.. = from.read(&mut buffer)? {
            if self.is_on_old_network() {
                continue;
            }
            let passing = self.state.lock().unwrap().let_pass(direction, len);
            let is_cut = passing < len;
            self.is_half_open.fetch_or(is_cut && direction == Direction::ToDevice, SeqCst);
            to.write_all(&buffer[..passing])?;
            if is_cut {
                break;
            }
        }
        Ok(())
    }

    /// Passes only the ClientHello, which the device writes at once.
    fn hold_connect(&self) -> io::Result<()> {
        let mut buffer = [0; BUFFER_BYTES];
        let hello_len = (&self.device).read(&mut buffer)?;
        (&self.node).write_all(&buffer[..hello_len])?;
        self.state.lock().unwrap().held = Some((self.node.try_clone()?, Vec::new()));
        while let len @ 1.. = (&self.device).read(&mut buffer)? {
            let mut state = self.state.lock().unwrap();
            let Some((_, held)) = &mut state.held else { break };
            held.extend(&buffer[..len]);
        }
        Ok(())
    }
}

impl State {
    /// Returns how many of these bytes pass. If not all do, the connection is cut.
    fn let_pass(&mut self, direction: Direction, len: usize) -> usize {
        let Some((_, left)) = self.cut.filter(|(planned, _)| *planned == direction) else { return len };
        if left >= len {
            self.cut = Some((direction, left - len));
            return len;
        }
        self.cut = None;
        self.cuts.push(direction);
        left
    }
}
