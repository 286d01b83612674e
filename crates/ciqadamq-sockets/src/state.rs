//! The state of a connected socket.

use std::net::SocketAddr;
use std::os::fd::AsFd;

/// The other side of a connected TCP socket.
pub fn peer(socket: impl AsFd) -> Option<SocketAddr> {
    SocketAddr::try_from(rustix::net::getpeername(socket).ok()??).ok()
}

/// How much a TCP socket takes before it is full. Bytes, in the system's way to count them, which is more than what is written.
#[cfg(target_os = "linux")]
pub fn room(socket: impl AsFd) -> Option<usize> {
    use std::os::fd::AsRawFd as _;
    let mut info = [0u32; 9];
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: `info` is as long as `len` says, and any bytes are numbers.
    let result = unsafe {
        let fd = socket.as_fd().as_raw_fd();
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_MEMINFO, info.as_mut_ptr().cast(), &mut len)
    };
    (result == 0).then(|| {
        info[libc::SK_MEMINFO_SNDBUF as usize].saturating_sub(info[libc::SK_MEMINFO_WMEM_QUEUED as usize]) as usize
    })
}

/// Only Linux tells.
#[cfg(not(target_os = "linux"))]
pub fn room(_: impl AsFd) -> Option<usize> {
    None
}
