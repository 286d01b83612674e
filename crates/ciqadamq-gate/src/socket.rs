//! The socket of a listener.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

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

/// Keeps the kernel from growing the receive buffer of a connection that brings large messages to a small node. Returns
/// whether it has done so, which cannot be undone.
///
/// The kernel gives a fast sender 6 MB or more, which it fills while its next message waits for the memory pool. Forty such
/// senders would take all of 256 MiB, and leave no room to read one of their messages. The limit is 256 KiB on that node.
///
/// A near sender gets the limit before its buffer has grown. A buffer that shrinks later drops data that the sender was
/// allowed to send, and TCP then retries ever more rarely while the sender waits. The limit slows a distant sender down, so
/// that one gets it only when the node is short of memory.
pub fn limit_receive_buffer(tcp: &TcpStream) -> bool {
    limit_receive_buffer_at(tcp, Usage::current())
}

fn limit_receive_buffer_at(tcp: &TcpStream, usage: Usage) -> bool {
    const UNLIMITED_FROM_MEMORY_BYTES: u64 = 2 << 30;
    /// Linux doubles this, after lowering it to `net.core.rmem_max`.
    const BUFFER_BYTES: usize = 512 << 10;
    /// The smallest limit still carries over 100 MB a second at this round trip.
    const NEAR: Duration = Duration::from_millis(1);

    let Usage { memory_bytes, memory_bytes_max, has_waiting_senders, .. } = usage;
    let is_small = (1..UNLIMITED_FROM_MEMORY_BYTES).contains(&memory_bytes_max);
    let is_short = has_waiting_senders && memory_bytes > memory_bytes_max / 2;
    let is_needed = is_small && (is_short || shortest_round_trip(tcp).is_some_and(|time| time <= NEAR));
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

/// The shortest round trip that the kernel has seen, which a busy node does not lengthen.
#[cfg(target_os = "linux")]
fn shortest_round_trip(tcp: &TcpStream) -> Option<Duration> {
    use std::os::fd::AsRawFd;

    // SAFETY: the structure has only integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the socket is open while it is borrowed, and the call writes at most the `len` bytes of `info`.
    let result = unsafe {
        libc::getsockopt(tcp.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut len)
    };
    // An old kernel leaves the field at 0.
    (result == 0 && info.tcpi_min_rtt > 0).then(|| Duration::from_micros(info.tcpi_min_rtt.into()))
}

#[cfg(not(target_os = "linux"))]
fn shortest_round_trip(_: &TcpStream) -> Option<Duration> {
    None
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

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_near_sender_gets_its_limit_on_an_idle_node_unless_that_is_large() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _sender = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (tcp, _) = listener.accept().await.unwrap();
        let idle = |memory_bytes_max| Usage { memory_bytes_max, ..Usage::default() };
        assert!(!limit_receive_buffer_at(&tcp, idle(2 << 30)));
        assert!(limit_receive_buffer_at(&tcp, idle(256 << 20)));
        assert_eq!(SockRef::from(&tcp).recv_buffer_size().unwrap(), 256 << 10);
    }
}
