//! Closes the port of a routing raft that will never have a leader again.
//!
//! The plugin cannot be stopped. A starting plugin asks all nodes for the leader, and fails if the first response names
//! none. An abandoned raft must therefore stop responding before the other nodes can form a new one.

use std::net::SocketAddr;

/// Makes the listener on `addr` refuse connections for the rest of this process.
#[cfg(unix)]
pub(crate) fn close(addr: SocketAddr) -> anyhow::Result<()> {
    use std::cell::Cell;
    use std::mem::ManuallyDrop;
    use std::net::{Ipv4Addr, TcpListener};
    use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};

    use anyhow::Context as _;
    use rustix::io::{FdFlags, dup2, fcntl_setfd};

    use super::sockets;

    let found = Cell::new(None);
    let note_listener = |fd: BorrowedFd<'_>| {
        if sockets::local(fd) == Some(addr) && sockets::is_listener(fd) {
            found.set(Some(fd.as_raw_fd()));
        }
        // A duplicate would keep the port open.
        false
    };
    sockets::own(note_listener).for_each(drop);
    let descriptor = found.get().with_context(|| format!("this process has no listener on {addr}"))?;

    // After `shutdown`, the plugin would retry `accept` in a busy loop. It never hears from a replacement, because its
    // runtime polls only the original socket.
    let replacement = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    replacement.set_nonblocking(true)?;
    // SAFETY: the plugin keeps its listener open for as long as the process runs. The descriptor is not closed here, and
    // `dup2` replaces it atomically, so it stays valid for its owner.
    let mut listener = ManuallyDrop::new(unsafe { OwnedFd::from_raw_fd(descriptor) });
    dup2(&replacement, &mut listener)?;
    Ok(fcntl_setfd(&*listener, FdFlags::CLOEXEC)?)
}

/// Other systems cannot list the sockets of a process.
#[cfg(not(unix))]
pub(crate) fn close(_: SocketAddr) -> anyhow::Result<()> {
    anyhow::bail!("this system cannot close the routing plugin's port")
}

#[cfg(all(test, unix))]
mod tests {
    use std::io::ErrorKind;

    use futures::FutureExt as _;
    use tokio::net::{TcpListener, TcpStream};

    #[tokio::test]
    async fn a_closed_port_refuses_connections_and_its_owner_sees_no_error() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let _client = TcpStream::connect(addr).await.unwrap();
        let _accepted = listener.accept().await.unwrap();
        super::close(addr).unwrap();
        assert_eq!(TcpStream::connect(addr).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        assert!(listener.accept().now_or_never().is_none());
        assert!(super::close(addr).is_err());
    }
}
