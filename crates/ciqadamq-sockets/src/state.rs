//! The state of a connected socket.

use std::net::SocketAddr;
use std::os::fd::AsFd;

/// The remote address of a connected TCP socket.
pub fn peer(socket: impl AsFd) -> Option<SocketAddr> {
    SocketAddr::try_from(rustix::net::getpeername(socket).ok()??).ok()
}

/// The free space in a TCP socket's send buffer, in bytes. The kernel also counts its overhead, so less data than this
/// fits.
#[cfg(target_os = "linux")]
pub fn room(socket: impl AsFd) -> Option<usize> {
    use std::os::fd::AsRawFd as _;
    let mut info = [0u32; 9];
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: `len` is the size of `info`, and every bit pattern is a valid `u32`.
    let result = unsafe {
        let fd = socket.as_fd().as_raw_fd();
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_MEMINFO, info.as_mut_ptr().cast(), &mut len)
    };
    (result == 0).then(|| {
        info[libc::SK_MEMINFO_SNDBUF as usize].saturating_sub(info[libc::SK_MEMINFO_WMEM_QUEUED as usize]) as usize
    })
}

/// Always `None`: only Linux reports it.
#[cfg(not(target_os = "linux"))]
pub fn room(_: impl AsFd) -> Option<usize> {
    None
}

/// Whether the other side has closed the connection, even if there is still something to read.
#[deprecated(note = "ciqadamq-connection owns its sockets and needs no such check")]
#[cfg(target_os = "linux")]
pub fn has_hung_up(socket: impl AsFd) -> bool {
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    let ends = PollFlags::RDHUP | PollFlags::HUP | PollFlags::ERR;
    let mut asked = [PollFd::new(&socket, ends)];
    poll(&mut asked, Some(&Timespec::default())).is_ok_and(|ready| ready > 0) && asked[0].revents().intersects(ends)
}

/// Always `false`: only Linux reports it.
#[deprecated(note = "ciqadamq-connection owns its sockets and needs no such check")]
#[cfg(not(target_os = "linux"))]
pub fn has_hung_up(_: impl AsFd) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
#[allow(deprecated, clippy::unwrap_used)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use rustix::event::{PollFd, PollFlags, Timespec, poll};

    use crate::has_hung_up;

    #[test]
    fn a_closed_connection_is_recognised_before_its_data_is_read() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (server, _) = listener.accept().unwrap();
        client.write_all(b"unread").unwrap();
        assert!(!has_hung_up(&server));
        drop(client);
        poll(&mut [PollFd::new(&server, PollFlags::RDHUP)], Some(&Timespec { tv_sec: 30, tv_nsec: 0 })).unwrap();
        assert!(has_hung_up(&server));
    }
}
