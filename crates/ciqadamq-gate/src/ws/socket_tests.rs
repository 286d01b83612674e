//! The WebSocket over a mock socket that blocks or fails at a chosen byte.

use std::mem::MaybeUninit;
use std::task::Waker;

use super::*;

// Client frames with a mask of zeros.
const PING: &[u8] = b"\x89\x81\0\0\0\0?";
const DATA: &[u8] = b"\x82\x82\0\0\0\0hi";
const PONG: &[u8] = b"\x8a\x01?";

#[derive(Default)]
struct Mock {
    input: Vec<u8>,
    output: Vec<u8>,
    /// Writes block after this many more bytes.
    room: usize,
    broken: bool,
    reads: usize,
    writes: usize,
}

impl AsyncRead for Mock {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.reads += 1;
        let len = self.input.len().min(buf.remaining());
        buf.put_slice(self.input.drain(..len).as_slice());
        if len == 0 { Poll::Pending } else { Poll::Ready(Ok(())) }
    }
}

impl AsyncWrite for Mock {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.writes += 1;
        if self.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let len = buf.len().min(self.room);
        self.room -= len;
        self.output.extend(&buf[..len]);
        if len == 0 { Poll::Pending } else { Poll::Ready(Ok(len)) }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_write(cx, &bufs.iter().flat_map(|buf| buf.iter().copied()).collect::<Vec<_>>())
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn cx() -> Context<'static> {
    Context::from_waker(Waker::noop())
}

fn open(input: &[u8], room: usize) -> (WebSocket, Mock) {
    (WebSocket::new(), Mock { input: input.to_vec(), room, ..Mock::default() })
}

fn read(ws: &mut WebSocket, io: &mut Mock, capacity: usize) -> Poll<Vec<u8>> {
    let mut bytes = vec![0; capacity];
    let mut buf = ReadBuf::new(&mut bytes);
    ready!(ws.poll_read(io, &mut cx(), &mut buf)).unwrap();
    Poll::Ready(buf.filled().to_vec())
}

#[test]
fn read_is_one_call_and_leaves_the_rest_of_the_buffer_alone() {
    let (mut ws, mut io) = open(DATA, 0);
    let mut bytes = [MaybeUninit::uninit(); 1024];
    let mut buf = ReadBuf::uninit(&mut bytes);
    buf.put_slice(b"oh ");
    assert!(matches!(ws.poll_read(&mut io, &mut cx(), &mut buf), Poll::Ready(Ok(()))));
    assert_eq!(buf.filled(), b"oh hi");
    assert_eq!(buf.initialized().len(), 3 + DATA.len());
    assert_eq!((io.reads, io.writes), (1, 0));
}

#[test]
fn endless_empty_frames_do_not_hold_the_thread() {
    let (mut ws, mut io) = open(&[&b"\x82\x80\0\0\0\0".repeat(20_000), DATA].concat(), 0);
    assert!(read(&mut ws, &mut io, 4096).is_pending());
    assert!(!io.input.is_empty());
    assert_eq!(read(&mut ws, &mut io, 4096), Poll::Ready(b"hi".to_vec()));
}

#[test]
fn blocked_write_can_be_retried_with_more_data_and_is_then_one_call() {
    let (mut ws, mut io) = open(b"", 0);
    assert!(ws.poll_write(&mut io, &mut cx(), b"ab").is_pending());
    (io.room, io.writes) = (100, 0);
    assert!(matches!(ws.poll_write(&mut io, &mut cx(), b"abcd"), Poll::Ready(Ok(4))));
    assert!(ws.poll_flush(&mut io, &mut cx()).is_ready());
    assert_eq!(io.output, b"\x82\x04abcd");
    assert_eq!(io.writes, 1);
}

#[test]
fn pong_and_close_frame_follow_a_frame_that_blocked_at_any_byte() {
    let payload: Vec<u8> = (0..200).collect();
    for room in 1..210 {
        let (mut ws, mut io) = open(&[PING, DATA].concat(), room);
        assert!(matches!(ws.poll_write(&mut io, &mut cx(), &payload), Poll::Ready(Ok(200))));
        assert_eq!(read(&mut ws, &mut io, 64), Poll::Ready(b"hi".to_vec()));
        assert!(ws.poll_shutdown(&mut io, &mut cx()).is_pending());
        io.room = usize::MAX;
        assert!(matches!(ws.poll_shutdown(&mut io, &mut cx()), Poll::Ready(Ok(()))));

        io.input = PING.to_vec();
        assert!(read(&mut ws, &mut io, 64).is_pending());
        assert!(matches!(ws.poll_write(&mut io, &mut cx(), b"late"), Poll::Ready(Err(_))));
        assert_eq!(io.output, [b"\x82\x7e\0\xc8", &payload[..], PONG, b"\x88\x02\x03\xe8"].concat(), "room {room}");
    }
}

#[test]
fn unread_pongs_pause_reading_until_they_are_sent() {
    let (mut ws, mut io) = open(&[&PING.repeat(10_000), DATA].concat(), 0);
    assert!(read(&mut ws, &mut io, 1024).is_pending());
    assert!(ws.queue.len() <= PONG_BYTES_MAX + 1024);
    io.room = usize::MAX;
    assert_eq!(read(&mut ws, &mut io, 1024), Poll::Ready(b"hi".to_vec()));
    assert!(io.output == PONG.repeat(10_000));
    assert_eq!(ws.queue.capacity(), 0);
}

#[test]
fn failed_pong_fails_writes_but_not_reads() {
    let (mut ws, mut io) = open(&[PING, PING, DATA].concat(), 0);
    io.broken = true;
    assert_eq!(read(&mut ws, &mut io, 1), Poll::Ready(b"h".to_vec()));
    io.broken = false;
    assert!(matches!(ws.poll_write(&mut io, &mut cx(), b"x"), Poll::Ready(Err(_))));
    assert_eq!(read(&mut ws, &mut io, 1), Poll::Ready(b"i".to_vec()));
}
