//! Takes exactly the header from a socket, in whatever pieces it comes.

use std::io;
use std::net::SocketAddr;

use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use super::parse::{self, V1_BYTES_MAX, V1_PREFIX, V2_ADDRESSES_MAX};
use super::{Announced, Malformed, V2_SIGNATURE, canonical};
use crate::metrics::Failure;

impl From<Malformed> for Failure {
    fn from(_: Malformed) -> Self {
        Self::ProxyHeader
    }
}

/// Reads a header of either version. What follows it stays in the socket. The caller sets the time limit.
pub(crate) async fn read_header(stream: &mut TcpStream) -> Result<Announced, Failure> {
    match read_start(stream).await? {
        Start::Header(announced) => Ok(announced),
        Start::Other(_) => Err(Failure::ProxyHeader),
    }
}

/// Whether the first bytes that arrive are those of a header. They stay in the socket. The caller sets the time limit.
pub(crate) async fn starts_like_header(stream: &TcpStream) -> Result<bool, Failure> {
    let mut start = [0; V2_SIGNATURE.len()];
    let seen = some(stream.peek(&mut start).await)?;
    Ok(may_be_header(&start[..seen]))
}

/// Discards a PROXY header if the stream starts with one. Otherwise returns the bytes that it had to read to find out,
/// at most 12. The caller sets the time limit.
///
/// # Errors
/// If the header is malformed or the connection ends.
pub async fn skip_proxy_header(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    match read_start(stream).await.map_err(to_io_error)? {
        Start::Header(_) => Ok(Vec::new()),
        Start::Other(bytes) => Ok(bytes),
    }
}

/// Reads a required header, and returns the client's address. `None` if the sender speaks for itself. The caller sets
/// the time limit.
///
/// # Errors
/// If the header is missing or malformed, or the connection ends.
pub async fn read_proxy_source(stream: &mut TcpStream) -> io::Result<Option<SocketAddr>> {
    match read_header(stream).await.map_err(to_io_error)? {
        Announced::Proxied { source, .. } => Ok(Some(canonical(source))),
        Announced::Own => Ok(None),
    }
}

fn to_io_error(failure: Failure) -> io::Error {
    match failure {
        Failure::Closed => io::ErrorKind::UnexpectedEof.into(),
        _ => io::Error::new(io::ErrorKind::InvalidData, "malformed PROXY header"),
    }
}

enum Start {
    Header(Announced),
    Other(Vec<u8>),
}

async fn read_start(stream: &mut TcpStream) -> Result<Start, Failure> {
    // Every header of either version is longer than the signature.
    let mut start = [0; V2_SIGNATURE.len()];
    let mut have = 0;
    while have < start.len() {
        have += some(stream.read(&mut start[have..]).await)?;
        let got = &start[..have];
        // Other protocols may never send 12 bytes, so stop at the first mismatch.
        if !may_be_header(got) {
            return Ok(Start::Other(got.to_vec()));
        }
    }
    let header = if start == V2_SIGNATURE { read_v2(stream).await } else { read_v1(stream, start).await };
    header.map(Start::Header)
}

fn may_be_header(start: &[u8]) -> bool {
    V2_SIGNATURE.starts_with(start) || V1_PREFIX.iter().zip(start).all(|(a, b)| a == b)
}

async fn read_v2(stream: &mut TcpStream) -> Result<Announced, Failure> {
    let mut head = [0; 4];
    exact(stream, &mut head).await?;
    let (len, addresses) = parse::v2_lengths(head)?;
    let mut block = [0; V2_ADDRESSES_MAX];
    exact(stream, &mut block[..addresses]).await?;
    // The rest are TLVs, up to 64 KiB of them: skipped without being kept.
    let mut rest = len - addresses;
    let mut skipped = [0; 256];
    while rest > 0 {
        let take = rest.min(skipped.len());
        rest -= some(stream.read(&mut skipped[..take]).await)?;
    }
    Ok(parse::v2_addresses(&block[..addresses])?)
}

async fn read_v1(stream: &mut TcpStream, start: [u8; V2_SIGNATURE.len()]) -> Result<Announced, Failure> {
    let mut line = [0; V1_BYTES_MAX];
    let mut have = start.len();
    line[..have].copy_from_slice(&start);
    while !line[..have].ends_with(b"\r\n") {
        let free = line.get_mut(have..).filter(|free| !free.is_empty()).ok_or(Failure::ProxyHeader)?;
        // Peek to find the end of the line, then take up to there and no more.
        let seen = some(stream.peek(free).await)?;
        let take = free[..seen].iter().position(|&b| b == b'\n').map_or(seen, |end| end + 1);
        exact(stream, &mut free[..take]).await?;
        have += take;
        if line[have - 1] == b'\n' && !line[..have].ends_with(b"\r\n") {
            return Err(Failure::ProxyHeader);
        }
    }
    Ok(parse::v1(&line[..have])?)
}

async fn exact(stream: &mut TcpStream, buf: &mut [u8]) -> Result<(), Failure> {
    stream.read_exact(buf).await.map(|_| ()).map_err(|_| Failure::Closed)
}

/// The number of bytes read. The end of the stream is an error.
fn some(read: io::Result<usize>) -> Result<usize, Failure> {
    match read {
        Ok(0) | Err(_) => Err(Failure::Closed),
        Ok(n) => Ok(n),
    }
}
