//! A DNS server (RFC 1035) with a few IPv4 addresses, which can fall silent.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, Weak};
use std::thread;
use std::time::Duration;

use crate::Zones;

const PORT: u16 = 53;
const HEADER_LEN: usize = 12;
const TYPE_A_CLASS_IN: [u8; 4] = [0, 1, 0, 1];
const NAME_ERROR: u8 = 3;
const TTL_SECS: u32 = 30;
/// An idle thread notices the server's end within this time.
const IDLE_WAIT: Duration = Duration::from_millis(500);

/// One server, which has the same loopback address in each namespace. Its threads end after the drop.
#[derive(Debug)]
pub struct NameServer(Arc<State>);

#[derive(Debug, Default)]
struct State {
    records: Mutex<Vec<(&'static str, Ipv4Addr)>>,
    is_silent: AtomicBool,
    ignored: AtomicUsize,
}

impl NameServer {
    /// Keeps the port open and ignores all queries, so that a resolver must wait for its timeout.
    pub fn silence(&self) {
        self.0.is_silent.store(true, Relaxed);
    }

    /// Responds to new queries again.
    pub fn repair(&self) {
        self.0.is_silent.store(false, Relaxed);
    }

    /// Replaces the addresses of a name. A response has them in this order.
    pub fn set_addresses(&self, name: &'static str, addresses: &[Ipv4Addr]) {
        let mut records = self.0.records.lock().unwrap();
        records.retain(|(known, _)| *known != name);
        records.extend(addresses.iter().map(|address| (name, *address)));
    }

    /// The number of queries that have arrived while the server was silent.
    pub fn ignored_queries(&self) -> usize {
        self.0.ignored.load(Relaxed)
    }

    pub(super) fn start(zones: &Zones, address: Ipv4Addr, records: &[(&'static str, Ipv4Addr)]) -> Self {
        let state = Arc::new(State { records: Mutex::new(records.to_vec()), ..State::default() });
        let bind = || UdpSocket::bind((address, PORT));
        for socket in zones.nodes().map(|node| zones.inside(node, bind)).chain([bind()]) {
            let socket = socket.unwrap();
            let state = Arc::downgrade(&state);
            thread::spawn(move || serve(&socket, &state));
        }
        Self(state)
    }
}

fn serve(socket: &UdpSocket, state: &Weak<State>) {
    socket.set_read_timeout(Some(IDLE_WAIT)).unwrap();
    let mut query = [0; 512];
    loop {
        let received = socket.recv_from(&mut query);
        let Some(state) = state.upgrade() else { return };
        let Ok((length, client)) = received else { continue };
        if state.is_silent.load(Relaxed) {
            state.ignored.fetch_add(1, Relaxed);
        } else if let Some(response) = respond(&query[..length], &state.records.lock().unwrap()) {
            socket.send_to(&response, client).unwrap();
        }
    }
}

/// `None` for a truncated query.
fn respond(query: &[u8], records: &[(&str, Ipv4Addr)]) -> Option<Vec<u8>> {
    let (name, name_end) = name_in(query)?;
    let question = query.get(HEADER_LEN..name_end + TYPE_A_CLASS_IN.len())?;
    let found: Vec<_> = records.iter().filter(|(known, _)| known.eq_ignore_ascii_case(&name)).collect();
    let answers = if question.ends_with(&TYPE_A_CLASS_IN) { found.as_slice() } else { &[] };
    let code = if found.is_empty() { NAME_ERROR } else { 0 };

    // The header has the query's id, the flags QR, AA, RD and RA, and the sizes of the four sections (§4.1.1).
    let mut response = vec![query[0], query[1], 0x85, 0x80 | code];
    response.extend([1, answers.len() as u16, 0, 0].into_iter().flat_map(u16::to_be_bytes));
    response.extend(question);
    for (_, address) in answers {
        // A record begins with the name, the type and the class, as a question does (§4.1.3).
        response.extend(question);
        response.extend(TTL_SECS.to_be_bytes());
        response.extend(4_u16.to_be_bytes());
        response.extend(address.octets());
    }
    Some(response)
}

/// The name in the question, and the offset behind it.
fn name_in(query: &[u8]) -> Option<(String, usize)> {
    let mut labels = Vec::new();
    let mut offset = HEADER_LEN;
    loop {
        let length = usize::from(*query.get(offset)?);
        offset += 1;
        if length == 0 {
            return Some((labels.join("."), offset));
        }
        labels.push(String::from_utf8_lossy(query.get(offset..offset + length)?));
        offset += length;
    }
}
