//! Links that carry the server's bytes to the client at a limited rate.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

use crate::mqtt::Stream;

const CHUNK_BYTES: usize = 800;

/// The place where bytes wait until the link carries them.
#[derive(Debug, Clone, Copy)]
pub enum Bottleneck {
    /// In the sender's kernel, as with a direct connection.
    Direct,
    /// In a proxy that reads everything at once.
    BufferingProxy,
}

/// Connects the harness's own client over a slow link. It needs no proxy and no thread, so a test can have hundreds.
/// The bytes wait in the sender's kernel.
///
/// # Errors
/// A socket error.
pub fn stream(target: SocketAddr, bytes_per_sec: u32) -> io::Result<Stream> {
    Stream::over(connect(target, Bottleneck::Direct)?, Some(bytes_per_sec))
}

/// Starts a proxy for one connection to `target`, and returns the address for the client. The proxy ends with that
/// connection.
pub fn open(target: SocketAddr, bytes_per_sec: u32, bottleneck: Bottleneck) -> SocketAddr {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let addr = listener.local_addr().unwrap();
    thread::spawn(move || {
        let (client, _) = listener.accept().unwrap();
        let server = connect(target, bottleneck).unwrap();
        for stream in [&client, &server] {
            stream.set_nodelay(true).unwrap();
        }
        let capacity = match bottleneck {
            Bottleneck::Direct => 0,
            Bottleneck::BufferingProxy => 100_000,
        };
        let (buffer, buffered) = mpsc::sync_channel::<Vec<u8>>(capacity);
        let (mut client, mut server) = (&client, &server);
        // An error means that one side has closed, which ends all three copy loops.
        thread::scope(|scope| {
            scope.spawn(move || {
                io::copy(&mut client, &mut server).ok();
                server.shutdown(Shutdown::Both).ok();
            });
            scope.spawn(move || {
                let mut chunk = [0; CHUNK_BYTES];
                while let Ok(len @ 1..) = server.read(&mut chunk)
                    && buffer.send(chunk[..len].to_vec()).is_ok()
                {}
            });
            for chunk in buffered {
                thread::sleep(Duration::from_secs(chunk.len() as u64) / bytes_per_sec);
                if client.write_all(&chunk).is_err() {
                    break;
                }
            }
            client.shutdown(Shutdown::Both).ok();
        });
    });
    addr
}

/// A small receive buffer must be set before the connection is made, because a window does not shrink.
fn connect(target: SocketAddr, bottleneck: Bottleneck) -> io::Result<TcpStream> {
    use rustix::net::{AddressFamily, SocketType, sockopt};

    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None)?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    if matches!(bottleneck, Bottleneck::Direct) {
        sockopt::set_socket_recv_buffer_size(&socket, 8 * 1024)?;
    }
    rustix::net::connect(&socket, &target)?;
    Ok(socket.into())
}
