//! Reads the first MQTT packet. A connection leaves the gate only after it has sent a CONNECT.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, ReadBuf};

use crate::metrics::Failure;
use crate::pending::Permit;
use crate::stream::{CloseReason, Stream};

/// CONNECT's packet type, with the flags that the standard fixes (MQTT 5.0 §3.1.1).
const CONNECT: u8 = 0x10;
const TYPE_MASK: u8 = 0xF0;
/// The size of one read. A CONNECT is rarely larger.
const CHUNK: usize = 2048;
/// What each pending connection may use before it counts against the memory of all.
const UNCOUNTED_BYTES: usize = 2 * CHUNK;
/// Covers the fixed header, the protocol name and the protocol version, which decides the format of the CONNACK.
const OVERSIZED_PREFIX_BYTES: usize = 16;

/// Appends to `bytes` until they hold the first packet. The caller sets the time limit.
///
/// Memory grows with the bytes received, not with the length that the packet declares.
pub(crate) async fn collect(
    stream: &mut Stream,
    bytes: &mut Vec<u8>,
    max_packet_size: u32,
    permit: &mut Permit,
) -> Result<(), Failure> {
    loop {
        let done = match is_complete(bytes, max_packet_size) {
            // The handler needs only its start to refuse it with a CONNACK.
            Err(Failure::TooLarge) => {
                stream.set_close_reason(CloseReason::PacketTooLarge);
                bytes.len() >= OVERSIZED_PREFIX_BYTES || is_complete(bytes, u32::MAX)?
            }
            other => other?,
        };
        if done {
            return Ok(());
        }
        if bytes.capacity() > UNCOUNTED_BYTES {
            permit.occupy(bytes.capacity()).map_err(Failure::Refused)?;
        }
        match poll_fn(|cx| poll_append(stream, cx, bytes)).await {
            Ok(1..) => {}
            Err(_) if stream.websocket_end().is_some() => return Err(Failure::WebSocket),
            Ok(0) | Err(_) => return Err(Failure::Closed),
        }
    }
}

/// Reads through the stack, so that a silent connection holds no buffer.
fn poll_append(stream: &mut Stream, cx: &mut Context<'_>, bytes: &mut Vec<u8>) -> Poll<io::Result<usize>> {
    let mut chunk = [MaybeUninit::uninit(); CHUNK];
    let mut buf = ReadBuf::uninit(&mut chunk);
    ready!(Pin::new(stream).poll_read(cx, &mut buf))?;
    bytes.extend_from_slice(buf.filled());
    Poll::Ready(Ok(buf.filled().len()))
}

/// Whether `bytes` hold a whole CONNECT; an error as soon as they cannot become one.
pub(crate) fn is_complete(bytes: &[u8], max_packet_size: u32) -> Result<bool, Failure> {
    let Some((&first, rest)) = bytes.split_first() else { return Ok(false) };
    if first & TYPE_MASK != CONNECT {
        return Err(Failure::NotConnect);
    }
    let mut remaining = 0;
    for (i, byte) in rest.iter().take(4).enumerate() {
        remaining |= u32::from(byte & 0x7f) << (7 * i);
        if byte & 0x80 == 0 {
            // MQTT 3.1 allows any flags, but a TLS record begins with such a byte too. In a CONNECT the length of the
            // protocol name follows, whose first byte is 0.
            if first != CONNECT && rest.get(i + 1).is_some_and(|&byte| byte != 0) {
                return Err(Failure::NotConnect);
            }
            if remaining > max_packet_size {
                return Err(Failure::TooLarge);
            }
            return Ok(rest.len() - (i + 1) >= remaining as usize);
        }
    }
    // The Remaining Length has at most four bytes.
    if rest.len() >= 4 { Err(Failure::NotConnect) } else { Ok(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connect_is_complete_with_its_last_byte() {
        assert_eq!(is_complete(&[], 10), Ok(false));
        assert_eq!(is_complete(&[0x10], 10), Ok(false));
        assert_eq!(is_complete(&[0x10, 2, 0], 10), Ok(false));
        assert_eq!(is_complete(&[0x10, 2, 0, 0], 10), Ok(true));
        assert_eq!(is_complete(&[0x10, 2, 0, 0, 0xe0, 0], 10), Ok(true));
        assert_eq!(is_complete(&[0x12, 2, 0, 0], 10), Ok(true));
        let mut long = vec![0x10, 0x80, 0x01];
        long.resize(3 + 127, 0);
        assert_eq!(is_complete(&long, 128), Ok(false));
        long.push(0);
        assert_eq!(is_complete(&long, 128), Ok(true));
    }

    #[test]
    fn a_packet_other_than_connect_fails_as_early_as_possible() {
        assert_eq!(is_complete(&[0x30], 10), Err(Failure::NotConnect));
        assert_eq!(is_complete(&[0x16, 3, 1], 10), Err(Failure::NotConnect));
        assert_eq!(is_complete(&[0x10, 11], 10), Err(Failure::TooLarge));
        assert_eq!(is_complete(&[0x10, 0xff, 0xff, 0xff, 0x7f], 1 << 20), Err(Failure::TooLarge));
        assert_eq!(is_complete(&[0x10, 0xff, 0xff, 0xff, 0xff], u32::MAX), Err(Failure::NotConnect));
    }
}
