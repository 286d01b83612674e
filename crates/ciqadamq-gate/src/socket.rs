//! The socket of a listener.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use ciqadamq_core::scaled_limit;
use ciqadamq_os::resources::Usage;
use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};
use tracing::info;

/// Binds a socket that is to listen on `addr`.
///
/// `[::]` means every address of this host. The socket serves IPv4 too, whatever the system's default is, and only IPv4 if the
/// system has no IPv6. An IPv4 peer of an IPv6 socket has an IPv4-mapped address.
///
/// # Errors
/// If the address is in use, or is not one of this host's.
pub fn bind_socket(mut addr: SocketAddr) -> io::Result<TcpSocket> {
    let socket = if addr.is_ipv4() {
        TcpSocket::new_v4()?
    } else if addr.ip() != Ipv6Addr::UNSPECIFIED {
        TcpSocket::new_v6()?
    } else {
        match TcpSocket::new_v6() {
            Ok(socket) => {
                SockRef::from(&socket).set_only_v6(false)?;
                socket
            }
            Err(error) => {
                let socket = TcpSocket::new_v4()?;
                info!(%addr, %error, "this system has no IPv6, so the listener serves only IPv4");
                addr.set_ip(Ipv4Addr::UNSPECIFIED.into());
                socket
            }
        }
    };
    // Without it a restart has to wait for old connections in TIME_WAIT. On Windows it would let two processes share.
    #[cfg(unix)]
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    Ok(socket)
}

/// Keeps the kernel from growing the receive buffer of a connection that brings large messages, while senders wait on a small
/// node that has used half of its memory. Returns whether it has done so, which cannot be undone.
///
/// The kernel gives a fast sender up to 6 MB, which it fills while its next message waits for the memory pool. Forty such
/// senders would take all of 256 MiB, and leave no room to read one of their messages. The limit is 256 KiB on that node.
/// It slows a distant sender down, so a node with memory to spare does without it.
pub fn limit_receive_buffer(tcp: &TcpStream) -> bool {
    const UNLIMITED_FROM_MEMORY_BYTES: u64 = 2 << 30;
    /// Linux doubles this, after lowering it to `net.core.rmem_max`.
    const BUFFER_BYTES: usize = 512 << 10;

    let Usage { memory_bytes, memory_bytes_max, has_waiting_senders, .. } = Usage::current();
    let is_small = (1..UNLIMITED_FROM_MEMORY_BYTES).contains(&memory_bytes_max);
    let is_needed = is_small && has_waiting_senders && memory_bytes > memory_bytes_max / 2;
    if is_needed {
        let bytes = scaled_limit(BUFFER_BYTES, memory_bytes_max);
        // After a failure, the memory alarm still sees what the kernel holds.
        SockRef::from(tcp).set_recv_buffer_size(bytes).ok();
        // Linux would otherwise keep the small window with which a new connection begins.
        #[cfg(target_os = "linux")]
        set_tcp_option(tcp, libc::TCP_WINDOW_CLAMP, 2 * bytes).ok();
    }
    is_needed
}

/// Sets an option that neither tokio nor socket2 offers.
#[cfg(target_os = "linux")]
pub(crate) fn set_tcp_option(tcp: &TcpStream, option: libc::c_int, bytes: usize) -> io::Result<()> {
    use std::os::fd::AsRawFd;

    let value = libc::c_int::try_from(bytes).unwrap_or(libc::c_int::MAX);
    let len = size_of_val(&value) as libc::socklen_t;
    // SAFETY: the socket is open while it is borrowed, and the call reads only the `len` bytes of `value`.
    let result =
        unsafe { libc::setsockopt(tcp.as_raw_fd(), libc::IPPROTO_TCP, option, (&raw const value).cast(), len) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
