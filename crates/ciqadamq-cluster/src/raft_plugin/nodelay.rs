//! Sets `TCP_NODELAY` on the routing plugin's sockets.
//!
//! The plugin does not set it on accepted connections, and has no setting for it. A response that closely follows
//! another can then wait 40 ms for a delayed ACK, which slows every route change. Accepted sockets inherit the option,
//! so it is enough to set it on the listener.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use tracing::debug;

/// How long to wait for the plugin's thread to start listening.
const WITHIN: Duration = Duration::from_secs(10);

/// Finds this process's listener on `addr`'s port, and sets `TCP_NODELAY` on it and its connections.
///
/// A failure only makes responses slower.
pub(crate) async fn send_at_once(addr: SocketAddr) {
    let until = Instant::now() + WITHIN;
    while !imp::set(addr.port()) {
        if Instant::now() >= until {
            debug!(%addr, "no listener found to set TCP_NODELAY on; responses to other nodes may be delayed");
            return;
        }
        sleep(Duration::from_millis(20)).await;
    }
    // Repeat for the connections that were in the listener's backlog, which have been accepted by now.
    sleep(Duration::from_secs(1)).await;
    imp::set(addr.port());
}

#[cfg(unix)]
mod imp {
    use rustix::net::sockopt;

    use crate::raft_plugin::sockets::{is_listener, local, own};

    /// Sets the option on all TCP sockets with this local port. Returns whether one of them was a listener.
    pub(super) fn set(port: u16) -> bool {
        let mut listens = false;
        for socket in own(|fd| local(fd).is_some_and(|addr| addr.port() == port)) {
            let done = sockopt::set_tcp_nodelay(&socket, true).is_ok();
            listens |= done && is_listener(&socket);
        }
        listens
    }
}

#[cfg(not(unix))]
mod imp {
    pub(super) fn set(_: u16) -> bool {
        true
    }
}

#[cfg(all(test, unix))]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::send_at_once;

    #[tokio::test]
    async fn earlier_and_later_connections_get_tcp_nodelay() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let _before = TcpStream::connect(addr).await.unwrap();
        let (before, _) = listener.accept().await.unwrap();
        assert!(!before.nodelay().unwrap());
        send_at_once(addr).await;
        let _after = TcpStream::connect(addr).await.unwrap();
        let (after, _) = listener.accept().await.unwrap();
        assert!(before.nodelay().unwrap() && after.nodelay().unwrap());
    }
}
