//! Output that refers to its large payloads instead of copying them. No I/O.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes};
use ciqadamq_core::PayloadReader;

/// A payload up to this size is copied into the output, which is faster than sharing it.
pub const SMALL_BYTES: usize = 16 * 1024;

/// A connection's output up to the end of its last shared payload. It holds no memory while it is empty.
#[derive(Default)]
pub struct Parts(Option<Box<Queue>>);

#[derive(Default)]
struct Queue {
    parts: VecDeque<Part>,
    /// The sources of the stored parts, in their order.
    readers: VecDeque<Box<dyn PayloadReader>>,
    bytes: usize,
    copied_bytes: usize,
}

enum Part {
    /// `copied_bytes` is the memory that the part keeps until its last byte is written. It is 0 for a shared payload.
    Memory { bytes: Bytes, copied_bytes: usize },
    /// This many bytes of a reader.
    Stored(usize),
}

impl Parts {
    /// Appends a copy of the connection's own bytes, such as the header of a packet.
    pub fn push_copy(&mut self, bytes: &[u8]) {
        self.push(Part::Memory { bytes: Bytes::copy_from_slice(bytes), copied_bytes: bytes.len() });
    }

    /// Appends a reference to a payload. The reference is dropped when the payload is written.
    pub fn push_shared(&mut self, payload: Bytes) {
        self.push(Part::Memory { bytes: payload, copied_bytes: 0 });
    }

    /// Appends a stored payload in frames of up to `frame_bytes`. `before_frame` gets the length of each, and appends the
    /// bytes that precede it.
    pub fn push_stored(
        &mut self,
        reader: Box<dyn PayloadReader>,
        frame_bytes: usize,
        mut before_frame: impl FnMut(&mut Self, usize),
    ) {
        let total = reader.remaining();
        for start in (0..total).step_by(frame_bytes) {
            let len = frame_bytes.min(total - start);
            before_frame(self, len);
            self.push(Part::Stored(len));
        }
        if let Some(queue) = self.0.as_mut().filter(|_| total > 0) {
            queue.readers.push_back(reader);
        }
    }

    /// The number of unwritten bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.bytes)
    }

    /// Whether all bytes are written.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The memory of the connection's own bytes.
    #[inline]
    pub fn copied_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |queue| queue.copied_bytes)
    }

    /// The next bytes that are in memory, up to `bytes_max`. A piece that spans several parts is a copy, which saves
    /// system calls.
    pub fn piece(&self, bytes_max: usize) -> Cow<'_, [u8]> {
        let mut piece = Cow::Borrowed(&[][..]);
        let Some(queue) = &self.0 else { return piece };
        let mut read = queue.readers.front().map_or(&[][..], |reader| reader.buffer());
        for part in &queue.parts {
            let present = match part {
                Part::Memory { bytes, .. } => &bytes[..],
                Part::Stored(len) => read.split_off(..read.len().min(*len)).unwrap_or_default(),
            };
            let taken = &present[..present.len().min(bytes_max - piece.len())];
            if piece.is_empty() {
                piece = Cow::Borrowed(taken);
            } else if !taken.is_empty() {
                let missing = queue.bytes.min(bytes_max) - piece.len();
                piece.to_mut().reserve_exact(missing);
                piece.to_mut().extend_from_slice(taken);
            }
            if taken.len() < part.len() {
                break;
            }
        }
        piece
    }

    /// Removes the first `written` bytes of the last piece.
    pub fn consume(&mut self, mut written: usize) {
        let Some(queue) = &mut self.0 else { return };
        while written > 0
            && let Some(first) = queue.parts.front_mut()
        {
            let len = written.min(first.len());
            match first {
                Part::Memory { bytes, .. } => bytes.advance(len),
                Part::Stored(unwritten) => {
                    *unwritten -= len;
                    queue.readers[0].consume(len);
                    if queue.readers[0].remaining() == 0 {
                        queue.readers.pop_front();
                    }
                }
            }
            written -= len;
            queue.bytes -= len;
            if first.len() == 0 {
                queue.copied_bytes -= first.copied_bytes();
                queue.parts.pop_front();
            }
        }
        self.0.take_if(|queue| queue.parts.is_empty());
    }

    /// Ready when [`Self::piece`] has something of the next stored payload.
    pub(crate) fn poll_fill(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<()>> {
        let reader = self.0.as_mut().and_then(|queue| queue.readers.front_mut());
        reader.map_or(Poll::Ready(Ok(())), |reader| reader.poll_fill(cx, wanted))
    }

    /// Drops the bytes that can be read again.
    pub(crate) fn release(&mut self) {
        self.0.iter_mut().flat_map(|queue| &mut queue.readers).for_each(|reader| reader.release());
    }

    fn push(&mut self, part: Part) {
        if part.len() == 0 {
            return;
        }
        let queue = self.0.get_or_insert_default();
        queue.bytes += part.len();
        queue.copied_bytes += part.copied_bytes();
        queue.parts.push_back(part);
    }
}

impl Part {
    fn len(&self) -> usize {
        match self {
            Self::Memory { bytes, .. } => bytes.len(),
            Self::Stored(len) => *len,
        }
    }

    fn copied_bytes(&self) -> usize {
        match self {
            Self::Memory { copied_bytes, .. } => *copied_bytes,
            Self::Stored(_) => 0,
        }
    }
}

/// Awaits `work`, and releases the reader's buffer unless that is done at once. A slow service then holds no payload in memory.
pub async fn release_while_waiting<R: PayloadReader + ?Sized, F: Future>(
    mut reader: Option<&mut R>,
    work: F,
) -> F::Output {
    let mut work = pin!(work);
    let releasing = poll_fn(|cx| {
        let result = work.as_mut().poll(cx);
        if let Some(reader) = reader.take().filter(|_| result.is_pending()) {
            reader.release();
        }
        result
    });
    releasing.await
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    /// The unwritten bytes, and how many of them are in the buffer.
    struct Reader(&'static [u8], usize);

    impl PayloadReader for Reader {
        fn remaining(&self) -> usize {
            self.0.len()
        }

        fn buffer(&self) -> &[u8] {
            &self.0[..self.1]
        }

        fn poll_fill(&mut self, _: &mut Context<'_>, wanted: usize) -> Poll<io::Result<()>> {
            self.1 = self.0.len().min(wanted.div_ceil(2));
            Poll::Ready(Ok(()))
        }

        fn consume(&mut self, bytes: usize) {
            *self = Self(&self.0[bytes..], self.1 - bytes);
        }

        fn release(&mut self) {
            self.1 = 0;
        }
    }

    #[test]
    fn only_a_wait_releases_the_buffer() {
        let (mut reader, mut cx) = (Reader(b"picture", 7), Context::from_waker(Waker::noop()));
        assert!(pin!(release_while_waiting(Some(&mut reader), async {})).poll(&mut cx).is_ready());
        assert_eq!(reader.buffer(), b"picture");
        assert!(
            pin!(release_while_waiting(Some(&mut reader), std::future::pending::<()>())).poll(&mut cx).is_pending()
        );
        assert_eq!((reader.buffer().len(), reader.remaining()), (0, 7));
    }

    #[test]
    fn pieces_of_any_size_give_the_bytes_in_order_and_release_the_payload() {
        for (piece_bytes, taken_bytes) in [(1, 1), (4, 3), (7, 7), (99, 5), (99, 99)] {
            let payload = Bytes::from(b"0123456789".to_vec());
            let mut parts = Parts::default();
            for head in [&b"ab"[..], b"", b"c"] {
                parts.push_copy(head);
                parts.push_shared(payload.clone());
            }
            for text in [&b"first one"[..], b"second"] {
                parts.push_stored(Box::new(Reader(text, 0)), 4, |parts, len| parts.push_copy(&[b'0' + len as u8]));
            }
            assert_eq!((parts.len(), parts.copied_bytes()), (53, 8));
            let mut written = Vec::new();
            while !parts.is_empty() {
                let before = written.len();
                parts.release();
                assert!(parts.poll_fill(&mut Context::from_waker(Waker::noop()), piece_bytes).is_ready());
                written.extend(parts.piece(piece_bytes).iter().copied().take(taken_bytes));
                parts.consume(written.len() - before);
            }
            assert_eq!(written, b"ab01234567890123456789c01234567894firs4t on1e4seco2nd");
            assert!(payload.is_unique() && parts.copied_bytes() == 0);
        }
    }
}
