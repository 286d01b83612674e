//! A persistent session whose client reconnects to a random node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use std::{fmt, thread};

use super::{PATIENCE, Progress};
use crate::mqtt::{Event, Packet};
use crate::{Broker, Client, Connect, Random};

/// A paused node accepts the socket and sends nothing. The client tries another node after this time.
const CONNACK_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Session {
    pub progress: Arc<Progress>,
    pub random: Random,
    connect: Connect,
    nodes: Vec<SocketAddr>,
    node: usize,
    client: Option<Client>,
}

impl Session {
    pub fn create(
        connect: Connect,
        filters: &[(&str, u8)],
        nodes: &[&Broker],
        progress: &Arc<Progress>,
        mut random: Random,
    ) -> Self {
        let connect = connect.persistent(600).keep_alive(600);
        let node = random.below(nodes.len() as u64) as usize;
        let (mut client, _) = nodes[node].connect_when_available(&connect);
        for filter in filters {
            assert_eq!(client.try_subscribe(&[*filter]), [filter.1]);
        }
        let nodes = nodes.iter().map(|node| node.tcp).collect();
        Self { progress: progress.clone(), random, connect, nodes, node, client: Some(client) }
    }

    /// Returns the connected client, or `None` once the traffic has stopped.
    pub fn client(&mut self) -> Option<&mut Client> {
        let deadline = Instant::now() + PATIENCE;
        while !self.progress.stopped.load(Relaxed) {
            if self.client.is_some() {
                return self.client.as_mut();
            }
            assert!(Instant::now() < deadline, "{self}: no node accepts the client");
            self.node = self.random.below(self.nodes.len() as u64) as usize;
            self.client = self.try_connect();
            if self.client.is_none() {
                thread::sleep(Duration::from_millis(50));
            }
        }
        None
    }

    /// Closes the socket without a DISCONNECT.
    pub fn close(&mut self) {
        self.client = None;
    }

    fn try_connect(&self) -> Option<Client> {
        let mut client = Client::open(&self.connect, self.nodes[self.node]).ok()?;
        client.send(&self.connect.encode());
        let Event::Packet(Packet::Connack { code: 0, session_present, .. }) = client.next(CONNACK_TIMEOUT) else {
            return None;
        };
        assert!(session_present, "{self}: the session is lost");
        Some(client)
    }
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at {}", String::from_utf8_lossy(&self.connect.client_id), self.nodes[self.node])
    }
}
