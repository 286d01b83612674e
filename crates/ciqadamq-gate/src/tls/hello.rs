//! Finds the record size that a client asks for in its ClientHello. rustls ignores both extensions for that.
//!
//! The request is honoured without being confirmed, which rustls cannot do. A server may always send smaller records.

use std::io;
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::time::sleep;

/// RFC 6066 §4
const MAX_FRAGMENT_LENGTH: usize = 1;
/// RFC 8449 §4
const RECORD_SIZE_LIMIT: usize = 28;
const HANDSHAKE_RECORD: u8 = 22;
const RECORD_HEADER_BYTES: usize = 5;
/// The type and length of the message, the version and the random value.
const FIXED_HELLO_BYTES: usize = 4 + 2 + 32;
/// The ClientHello of a small device is far shorter.
const PEEK_BYTES: usize = 2048;
/// The pauses for the rest of a ClientHello double from 1 ms, so they end after four seconds.
const PAUSES_MAX: u32 = 12;

/// What a client has sent first.
pub(crate) enum Greeting {
    /// It has closed the connection without a byte, as a health check does.
    Nothing,
    /// With the most bytes of data that it wants in a record.
    Bytes { record_bytes_max: Option<usize> },
}

/// Leaves the bytes in the socket. The caller limits the time.
pub(crate) async fn peek(socket: &TcpStream) -> io::Result<Greeting> {
    // A silent connection holds no buffer.
    socket.readable().await?;
    let mut buffer = vec![0; PEEK_BYTES];
    let mut len = socket.peek(&mut buffer).await?;
    if len == 0 {
        return Ok(Greeting::Nothing);
    }
    for pause in 0..PAUSES_MAX {
        if len == PEEK_BYTES || !is_partial_record(&buffer[..len]) {
            break;
        }
        // The socket stays readable, so only a timer can wait for more.
        sleep(Duration::from_millis(1 << pause)).await;
        len = socket.peek(&mut buffer).await?;
    }
    Ok(Greeting::Bytes { record_bytes_max: requested_record_bytes(&buffer[..len]) })
}

fn is_partial_record(bytes: &[u8]) -> bool {
    let mut reader = Reader(bytes);
    bytes.first() == Some(&HANDSHAKE_RECORD) && reader.take(3).and_then(|_| reader.vector(2)).is_none()
}

/// rustls reports a malformed ClientHello, so this only stops at one.
fn requested_record_bytes(record: &[u8]) -> Option<usize> {
    let mut reader = Reader(record);
    reader.take(RECORD_HEADER_BYTES + FIXED_HELLO_BYTES)?;
    // The session id, the cipher suites and the compression methods.
    for length_bytes in [1, 2, 1] {
        reader.vector(length_bytes)?;
    }
    let extensions_len = reader.number(2)?;
    let mut extensions = Reader(&reader.0[..extensions_len.min(reader.0.len())]);
    let all = std::iter::from_fn(|| extensions.number(2).zip(extensions.vector(2)));
    let requests = all.filter_map(|(kind, value)| match (kind, value) {
        (MAX_FRAGMENT_LENGTH, &[exponent @ 1..=4]) => Some(256 << exponent),
        // In TLS 1.3 the limit includes one byte for the content type.
        (RECORD_SIZE_LIMIT, &[high, low]) => Some(usize::from(u16::from_be_bytes([high, low]).max(64)) - 1),
        _ => None,
    });
    requests.min()
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, len: usize) -> Option<&'a [u8]> {
        self.0.split_off(..len)
    }

    fn number(&mut self, len: usize) -> Option<usize> {
        Some(self.take(len)?.iter().fold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// Bytes that follow their length.
    fn vector(&mut self, length_bytes: usize) -> Option<&'a [u8]> {
        let len = self.number(length_bytes)?;
        self.take(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hello(extensions: &[u8]) -> Vec<u8> {
        let lists = [0, 0, 2, 0x13, 1, 1, 0, 0, extensions.len() as u8];
        let body = [&[1; FIXED_HELLO_BYTES][..], &lists, extensions].concat();
        [&[HANDSHAKE_RECORD, 3, 1, 0, body.len() as u8][..], &body].concat()
    }

    #[test]
    fn the_lowest_valid_request_counts() {
        for (extensions, expected) in [
            (&[0, 23, 0, 0][..], None),
            (&[0, 23, 0, 0, 0, 1, 0, 1, 1], Some(512)),
            (&[0, 1, 0, 1, 4], Some(4096)),
            (&[0, 1, 0, 1, 200], None),
            (&[0, 1, 0, 1, 4, 0, 28, 0, 2, 4, 1], Some(1024)),
            (&[0, 28, 0, 2, 0, 0], Some(63)),
        ] {
            assert_eq!(requested_record_bytes(&hello(extensions)), expected, "{extensions:?}");
        }
    }

    #[test]
    fn a_cut_hello_is_awaited_and_other_protocols_are_not() {
        let whole = hello(&[0, 1, 0, 1, 2]);
        for len in 1..whole.len() {
            assert!(is_partial_record(&whole[..len]));
            assert_eq!(requested_record_bytes(&whole[..len]), None);
        }
        assert!(!is_partial_record(&whole) && !is_partial_record(&[0x10, 12]));
    }
}
