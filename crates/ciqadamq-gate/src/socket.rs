//! The socket of a listener.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use ciqadamq_core::scaled_limit;
use ciqadamq_os::resources::Usage;
use socket2::SockRef;
use tokio::net::TcpSocket;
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

/// Keeps the kernel from growing the receive buffer of a connection that brings large messages, on a node with little memory.
///
/// The kernel gives a fast sender up to 6 MB, which it fills while its next message waits for the memory pool. Forty such
/// senders would take all of 256 MiB, and leave no room to read one of their messages. The limit is 256 KiB on that node.
/// It slows a connection down to about a megabyte a second at a round trip of 100 ms, so larger nodes do without it.
pub fn limit_receive_buffer(tcp: &tokio::net::TcpStream) {
    const UNLIMITED_FROM_MEMORY_BYTES: u64 = 2 << 30;
    /// Linux doubles this, after lowering it to `net.core.rmem_max`.
    const BUFFER_BYTES: usize = 512 << 10;

    let memory_bytes = Usage::current().memory_bytes_max;
    if (1..UNLIMITED_FROM_MEMORY_BYTES).contains(&memory_bytes) {
        // After a failure, the memory alarm still sees what the kernel holds.
        SockRef::from(tcp).set_recv_buffer_size(scaled_limit(BUFFER_BYTES, memory_bytes)).ok();
    }
}
