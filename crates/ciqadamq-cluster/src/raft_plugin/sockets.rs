//! Finds sockets that other code in this process has opened.
//!
//! The plugin does not expose its sockets, so other code cannot close one or
//! set an option on it. This module gets them from the operating system instead. Each caller explains why it needs them.

use std::net::SocketAddr;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd, RawFd};

/// A duplicate of each socket that is `wanted`.
///
/// This blocks for one pass over the process's file descriptors, about a microsecond each. It finds nothing on a system
/// that cannot list them.
pub(super) fn own(wanted: impl Fn(BorrowedFd<'_>) -> bool) -> impl Iterator<Item = OwnedFd> {
    open_descriptors().into_iter().filter_map(move |fd| duplicate(fd, &wanted))
}

/// The local address of a TCP socket.
pub(super) fn local(socket: impl AsFd) -> Option<SocketAddr> {
    SocketAddr::try_from(rustix::net::getsockname(socket).ok()?).ok()
}

/// Whether a bound TCP socket accepts connections.
#[cfg(not(target_vendor = "apple"))]
pub(super) fn is_listener(socket: impl AsFd) -> bool {
    rustix::net::sockopt::socket_acceptconn(socket).unwrap_or(false)
}

/// Whether a bound TCP socket accepts connections. macOS has no `SO_ACCEPTCONN`, so any socket without a peer counts.
#[cfg(target_vendor = "apple")]
pub(super) fn is_listener(socket: impl AsFd) -> bool {
    matches!(rustix::net::getpeername(socket), Err(rustix::io::Errno::NOTCONN))
}

/// `/dev/fd` names the open descriptors on Linux and macOS.
fn open_descriptors() -> Vec<RawFd> {
    let Ok(entries) = std::fs::read_dir("/dev/fd") else { return Vec::new() };
    let mut all: Vec<RawFd> = entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    // Omit the descriptor that read the directory. It is closed now, and the next duplicate may reuse its number.
    all.retain(|fd| rustix::io::fcntl_getfd(borrowed(*fd)).is_ok());
    all
}

/// Borrows a descriptor for one inspection or duplication.
fn borrowed<'fd>(fd: RawFd) -> BorrowedFd<'fd> {
    // SAFETY: callers only query or duplicate the descriptor, and never read, write or close it. Those calls fail if it
    // was closed, and callers check whether it was reused.
    unsafe { BorrowedFd::borrow_raw(fd) }
}

/// Duplicates `fd` if it is `wanted`. The duplicate stays valid even if the original is closed.
fn duplicate(fd: RawFd, wanted: impl Fn(BorrowedFd<'_>) -> bool) -> Option<OwnedFd> {
    let original = borrowed(fd);
    if !wanted(original) {
        return None;
    }
    // Check again, because the descriptor may have been closed and reused in between.
    original.try_clone_to_owned().ok().filter(|socket| wanted(socket.as_fd()))
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_socket_is_found_by_either_side_and_is_the_same_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap();
        let mut client = TcpStream::connect(addr).unwrap();
        let (_server, from) = listener.accept().unwrap();
        let peer = |fd: BorrowedFd<'_>| SocketAddr::try_from(rustix::net::getpeername(fd).ok()??).ok();
        let found: Vec<_> = own(|fd| peer(fd) == Some(from)).collect();
        assert_eq!(found.len(), 1);
        TcpStream::from(found.into_iter().next().unwrap()).write_all(b"x").unwrap();
        client.read_exact(&mut [0]).unwrap();
        // The listener and its accepted socket.
        assert_eq!(own(|fd| local(fd) == Some(addr)).count(), 2);
    }
}
