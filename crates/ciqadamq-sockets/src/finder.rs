//! Finds a connection's socket without scanning all file descriptors each time.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::time::Instant;

use parking_lot::Mutex;
use rustix::io::Errno;

use crate::{borrowed, local, open_descriptors, peer};

/// The search for new sockets stops after this many free descriptors. A new socket gets the lowest free number, so it
/// is found unless many lower ones have been closed since.
const FREE_MAX: usize = 64;
/// Full scans use at most 1/`SHARE` of one processor.
const SHARE: u32 = 100;
/// Duplicates leave 1/`LEFT` of the process's descriptor limit free, mainly for new connections.
const LEFT: u64 = 4;

/// A TCP connection of this process: its own port, and the address of the other side.
pub type Connection = (u16, SocketAddr);

/// Finds connections by their addresses.
///
/// It caches each inspected descriptor's addresses until that socket is requested. Finding many connections once each
/// therefore costs about one inspection per connection.
#[derive(Default)]
pub struct Finder(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// At most one entry per open descriptor.
    known: HashMap<Connection, RawFd>,
    /// Indexed by descriptor: whether it was open when it was inspected.
    looked_at: Vec<bool>,
    /// The earliest time for the next full scan.
    next: Option<Instant>,
}

impl Finder {
    /// Returns a duplicate of the connection's socket. The caller must close it when the connection ends.
    ///
    /// Returns `None` if the socket is not found, or if three quarters of the descriptor limit are in use. A later call
    /// may succeed in both cases.
    pub fn find(&self, connection: Connection) -> Option<OwnedFd> {
        let mut seen = self.0.lock();
        if let Some(found) = seen.take(connection) {
            return found;
        }
        seen.look_at_new();
        if let Some(found) = seen.take(connection) {
            return found;
        }
        let begun = Instant::now();
        if seen.next.is_some_and(|next| begun < next) {
            return None;
        }
        seen.look_at_all(&open_descriptors());
        seen.next = Some(begun + begun.elapsed() * SHARE);
        seen.take(connection).flatten()
    }
}

/// Whether enough descriptors remain free. A new descriptor has the lowest free number, so all below it are in use.
fn is_frugal(new: &OwnedFd) -> bool {
    rlimit::Resource::NOFILE.get_soft().map_or(true, |limit| (new.as_raw_fd() as u64) < limit - limit / LEFT)
}

impl Seen {
    /// Returns `None` if the descriptor is unknown, and `Some(None)` if it is known but cannot be duplicated now.
    fn take(&mut self, connection: Connection) -> Option<Option<OwnedFd>> {
        let fd = self.known.remove(&connection)?;
        let duplicate = match borrowed(fd).try_clone_to_owned() {
            Err(error) if error.raw_os_error() == Some(Errno::BADF.raw_os_error()) => return None,
            duplicate => duplicate.ok().filter(is_frugal),
        };
        let Some(socket) = duplicate else {
            // Keep the entry, so that a retry needs no full scan.
            self.known.insert(connection, fd);
            return Some(None);
        };
        // The descriptor may have been closed and reused.
        let is_it = (local(&socket).map(|own| own.port()), peer(&socket)) == (Some(connection.0), Some(connection.1));
        is_it.then_some(Some(socket))
    }

    fn look_at_new(&mut self) {
        let (mut fd, mut free) = (0, 0);
        while free < FREE_MAX {
            if !self.looked_at.get(fd as usize).is_some_and(|looked| *looked) && !self.look_at(fd) {
                free += 1;
            }
            fd += 1;
        }
    }

    fn look_at_all(&mut self, open: &[RawFd]) {
        // The list is empty if no descriptor was free to read it. Keep the cache in that case, or the next search would
        // have to inspect every descriptor.
        if open.is_empty() {
            return;
        }
        self.known.clear();
        self.looked_at.clear();
        for fd in open {
            self.look_at(*fd);
        }
    }

    /// Inspects a descriptor and returns whether it is open.
    fn look_at(&mut self, fd: RawFd) -> bool {
        let socket = borrowed(fd);
        let connection = peer(socket).and_then(|peer| Some((local(socket)?.port(), peer)));
        if connection.is_none() && rustix::io::fcntl_getfd(socket).is_err() {
            return false;
        }
        let at = fd as usize;
        if self.looked_at.len() <= at {
            self.looked_at.resize(at + 1, false);
        }
        self.looked_at[at] = true;
        if let Some(connection) = connection {
            self.known.insert(connection, fd);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    use super::*;

    #[test]
    fn connections_are_found_after_descriptors_are_reused() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let finder = Finder::default();
        for _ in 0..3 {
            let mut pairs = Vec::new();
            for _ in 0..200 {
                let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
                let (server, from) = listener.accept().unwrap();
                pairs.push((client, server, from));
            }
            for (client, _, from) in pairs.iter_mut().rev() {
                // Retry, because full scans are rate-limited.
                let found = loop {
                    match finder.find((port, *from)) {
                        Some(found) => break found,
                        None => std::thread::sleep(Duration::from_millis(1)),
                    }
                };
                TcpStream::from(found).write_all(&from.port().to_be_bytes()).unwrap();
                let mut read = [0; 2];
                client.read_exact(&mut read).unwrap();
                assert_eq!(u16::from_be_bytes(read), from.port());
            }
        }
        let gone = { TcpStream::connect(("127.0.0.1", port)).unwrap().local_addr().unwrap() };
        drop(listener.accept().unwrap());
        assert!(finder.find((port, gone)).is_none());
    }
}
