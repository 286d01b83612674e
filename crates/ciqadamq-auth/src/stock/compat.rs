//! Deprecated calls of version 2.0. Some reach rmqtt's sockets through the process's descriptors, on Unix only.

#![allow(deprecated)]

#[cfg(all(test, unix))]
mod tests;

use std::collections::HashSet;
use std::io::Write as _;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{LocalOwners, Waiting};
use rmqtt::codec::types::MQTT_LEVEL_5;
use rmqtt::types::{Id, Message, Reason};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tracing::debug;

use super::{Auth, Sessions};
use crate::Authenticator;

/// An MQTT 5 DISCONNECT with the Reason Code "Server shutting down" and no properties.
const SHUTTING_DOWN: [u8; 4] = [0xE0, 2, 0x8B, 0];
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// rmqtt's end of a connection.
#[deprecated(note = "use ciqadamq-connection, which runs the connections itself")]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Connection {
    /// The listener's port.
    pub local_port: u16,
    /// The other end of the socket that rmqtt reads.
    pub peer: SocketAddr,
}

impl Sessions {
    /// Sets the source of the message counts in session listings. Only the first call has an effect.
    #[deprecated(note = "use ciqadamq-connection, which runs the connections itself")]
    pub fn set_waiting(&self, waiting: Arc<dyn Waiting>) {
        self.waiting.get_or_init(|| waiting);
    }

    /// rmqtt's end of a session's connection. `None` if the id has no addresses.
    #[deprecated(note = "use ciqadamq-connection, which runs the connections itself")]
    pub fn connection(&self, id: &Id) -> Option<Connection> {
        let client = id.remote_addr?;
        let peer = self.engine_peer.as_ref().and_then(|engine_peer| engine_peer(client)).unwrap_or(client);
        Some(Connection { local_port: id.local_addr?.port(), peer })
    }

    /// Shuts a session's socket down, so that nothing more reaches its client. Blocks for one pass over the descriptors.
    #[deprecated(note = "use ciqadamq-connection, which runs the connections itself")]
    pub fn cut(&self, id: &Id) {
        for_each_socket(self.connection(id).into_iter().collect(), |socket| socket.shutdown(Shutdown::Both));
    }

    /// Closes every connection, in MQTT 5 with DISCONNECT 0x8B. Returns `false` if some remain after `deadline`.
    /// Persistent sessions stay.
    #[deprecated(note = "use ciqadamq-connection, which runs the connections itself")]
    pub async fn drain(&self, deadline: Duration) -> bool {
        let begun = Instant::now();
        let ids: Vec<_> = self.scx.extends.shared().await.iter().map(|entry| entry.id()).collect();
        let mut tasks = Vec::new();
        let mut version_5 = HashSet::new();
        for id in ids {
            let entry = self.entry(&id.client_id).await;
            tasks.extend(entry.tx());
            if let Some(session) = entry.session()
                && session.protocol().await.is_ok_and(|level| level == MQTT_LEVEL_5)
                && session.connected().await.unwrap_or(false)
            {
                version_5.extend(self.connection(&session.id));
            }
        }
        // rmqtt shuts the socket down before it writes its own DISCONNECT.
        let tell = move || for_each_socket(version_5, |mut socket| socket.write_all(&SHUTTING_DOWN));
        if let Err(error) = spawn_blocking(tell).await {
            debug!(%error, "DISCONNECT not sent");
        }
        for task in tasks {
            // A closed channel means that the task has ended. An offline session ignores the message.
            drop(task.unbounded_send(Message::Closed(Reason::from_static("server shutting down"))));
        }
        while self.scx.connections.count() > 0 {
            if begun.elapsed() >= deadline {
                return false;
            }
            sleep(DRAIN_POLL_INTERVAL).await;
        }
        true
    }
}

impl Auth {
    /// The owners of this server's sessions, for an implementation of [`ciqadamq_core::RemoteOwners`].
    #[deprecated(note = "use the `SessionOwners` implementation of `Sessions`")]
    pub fn owners(&self) -> Arc<dyn LocalOwners> {
        Arc::new(Owners { authenticator: self.authenticator.clone(), sessions: self.sessions.clone() })
    }
}

struct Owners {
    authenticator: Arc<Authenticator>,
    sessions: Arc<Sessions>,
}

#[async_trait]
impl LocalOwners for Owners {
    async fn owner(&self, client_id: &str) -> Option<String> {
        let session = self.sessions.entry(client_id).await.session()?;
        match self.sessions.principals.get(client_id) {
            Some(principal) if principal.is_withdrawn() => None,
            Some(principal) => Some(principal.userid.to_string()),
            None => Some(self.person(session.id.username.as_deref().unwrap_or_default())),
        }
    }

    fn person(&self, username: &str) -> String {
        self.authenticator.judge.person(username)
    }
}

/// Runs `action` once on a duplicate of each connection's socket.
#[cfg(unix)]
fn for_each_socket(mut connections: HashSet<Connection>, action: impl Fn(TcpStream) -> std::io::Result<()>) {
    use std::os::fd::{AsFd as _, BorrowedFd};

    use ciqadamq_sockets::{local, own, peer};

    let identify = |fd: BorrowedFd<'_>| Some(Connection { local_port: local(fd)?.port(), peer: peer(fd)? });
    let wanted = connections.clone();
    for socket in own(|fd| identify(fd).is_some_and(|found| wanted.contains(&found))) {
        // A socket can have several descriptors.
        let is_first = identify(socket.as_fd()).is_some_and(|found| connections.remove(&found));
        if is_first && let Err(error) = action(socket.into()) {
            debug!(%error, "socket is closed or full");
        }
    }
}

#[cfg(not(unix))]
fn for_each_socket(_: HashSet<Connection>, _: impl Fn(TcpStream) -> std::io::Result<()>) {}
