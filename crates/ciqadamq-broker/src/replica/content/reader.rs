//! Reads a stored payload piece by piece, as a socket takes it.
//!
//! A record has one checksum, which covers the first read. That read leaves a checksum for each block, so no damaged byte
//! is ever sent. A piece that fails is taken from a whole read instead, which reports the damage and waits for a repair.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, Bytes};
use ciqadamq_core::{PayloadReader, scaled_limit};
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_session_log::{Bookmark, Payload};
use ciqadamq_session_state::Blob;
use futures::FutureExt as _;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;
use tracing::warn;

use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::base::mailbox::Mailbox;
use crate::base::mailbox::payloads::Hold;

const BLOCK_BYTES: usize = 4096;
/// The most bytes that each kind of read has in progress.
const READS_BYTES_MAX: usize = 8 << 20;
/// The longest piece. Each read counts for at least this much, which limits the threads.
const PIECE_BYTES_MAX: usize = 256 << 10;

/// Limits the memory of the reads in progress. Nobody holds a permit while waiting for a socket.
#[derive(Clone)]
pub(super) struct Reads {
    whole: Budget,
    /// Their own permits keep the transfers going while hooks hold those of the whole messages.
    pieces: Budget,
    /// For the reads that wait for a repair, so that one bad file delays no other.
    failed: Budget,
}

/// Where a payload is in its stored content.
#[derive(Clone)]
pub(super) struct Layout {
    start: usize,
    len: usize,
    /// One for each block of the payload.
    checksums: Arc<[u32]>,
}

#[derive(Clone)]
pub(super) struct Source {
    pub(super) bookmark: Arc<Bookmark>,
    pub(super) layout: Layout,
    pub(super) reads: Reads,
}

pub(crate) struct Reader {
    source: Source,
    position: usize,
    buffer: Bytes,
    /// The bytes that the socket has taken since the last wait. The next read from the disk is twice as long.
    taken_bytes: usize,
    /// Covers the first buffer, which is the whole payload.
    pub(crate) permit: Option<OwnedSemaphorePermit>,
    /// A task of its own returns its permit even while the connection's task waits for something else.
    reading: Option<JoinHandle<Result<Bytes, Failure>>>,
    failure: Option<Failure>,
    mailbox: Arc<Mailbox>,
    /// Counts the payload if the store keeps it in memory.
    pub(crate) hold: Option<Hold>,
}

#[derive(Clone)]
struct Budget {
    permits: Arc<Semaphore>,
    bytes: usize,
}

impl Reads {
    pub(super) fn new(memory_bytes: u64) -> Self {
        // Two reads of the largest weight must fit; see `acquire`.
        let bytes = scaled_limit(READS_BYTES_MAX, memory_bytes).max(2 * PIECE_BYTES_MAX);
        let [whole, pieces, failed] =
            [bytes; 3].map(|bytes| Budget { permits: Arc::new(Semaphore::new(bytes)), bytes });
        Self { whole, pieces, failed }
    }

    /// Reads and verifies a whole record. It comes with a permit unless it was in memory.
    pub(super) async fn whole(&self, payload: Payload) -> Result<(Blob, Option<OwnedSemaphorePermit>), Failure> {
        if let Some(content) = payload.cached() {
            return Ok((content, None));
        }
        let (permit, handle) = (acquire(&self.whole, payload.size()).await?, payload.clone());
        if let Ok(content) = spawn_blocking(move || handle.read()).await.map_err(Failure::other)? {
            return Ok((content, Some(permit)));
        }
        drop(permit);

        let permit = acquire(&self.failed, payload.size()).await?;
        Ok((payload.repaired().await.map_err(Failure::of_read)?, Some(permit)))
    }
}

/// A huge message takes only half of the permits, so that other reads go on beside it.
async fn acquire(budget: &Budget, bytes: usize) -> Result<OwnedSemaphorePermit, Failure> {
    let counted = bytes.clamp(PIECE_BYTES_MAX, budget.bytes / 2);
    budget.permits.clone().acquire_many_owned(counted as u32).await.map_err(Failure::other)
}

impl Layout {
    /// Returns `None` unless `payload` is a large slice of `content`.
    pub(super) fn of(content: &[u8], payload: &[u8]) -> Option<Self> {
        (payload.len() > SMALL_BYTES && content.as_ptr_range().contains(&payload.as_ptr())).then(|| Self {
            start: payload.as_ptr().addr() - content.as_ptr().addr(),
            len: payload.len(),
            checksums: payload.chunks(BLOCK_BYTES).map(crc32fast::hash).collect(),
        })
    }

    /// The whole blocks from that of `position` on, with about `wanted` bytes.
    fn blocks(&self, position: usize, wanted: usize) -> Range<usize> {
        let start = position - position % BLOCK_BYTES;
        start..self.len.min(start + wanted.clamp(1, PIECE_BYTES_MAX).next_multiple_of(BLOCK_BYTES))
    }

    /// Converts a range of the payload to one of the content.
    fn in_content(&self, range: &Range<usize>) -> Range<usize> {
        self.start + range.start..self.start + range.end
    }

    /// Whether `bytes` are these whole blocks of the payload.
    fn matches(&self, blocks: &Range<usize>, bytes: &[u8]) -> bool {
        let expected = &self.checksums[blocks.start / BLOCK_BYTES..blocks.end.div_ceil(BLOCK_BYTES)];
        bytes.chunks(BLOCK_BYTES).map(crc32fast::hash).eq(expected.iter().copied())
    }
}

impl Source {
    /// The next bytes, if the store or the kernel has them in memory. A trip to another thread costs more than the read.
    fn cached(&self, position: usize, wanted: usize) -> Option<Bytes> {
        let payload = self.bookmark.payload()?;
        if let Some(content) = payload.cached() {
            let content = Bytes::from_owner(content.0);
            return Some(content.slice_ref(content.get(self.layout.in_content(&(position..self.layout.len)))?));
        }
        let blocks = self.layout.blocks(position, wanted);
        let piece = payload.try_read_unverified(self.layout.in_content(&blocks))?;
        self.layout.matches(&blocks, &piece).then(|| Bytes::from(piece).split_off(position - blocks.start))
    }

    async fn read(self, position: usize, wanted: usize) -> Result<Bytes, Failure> {
        let blocks = self.layout.blocks(position, wanted);
        let piece = timeout(COMMIT_WAIT, self.read_blocks(&blocks)).await.map_err(|_| Failure::TimedOut)??;
        Ok(Bytes::from(piece).split_off(position - blocks.start))
    }

    async fn read_blocks(&self, blocks: &Range<usize>) -> Result<Vec<u8>, Failure> {
        let gone = || Failure::other("the message has left the store while it was being sent");
        let permit = acquire(&self.reads.pieces, blocks.len()).await?;
        let (payload, range) = (self.bookmark.payload().ok_or_else(gone)?, self.layout.in_content(blocks));
        let read = spawn_blocking(move || payload.read_unverified(range)).await.map_err(Failure::other)?;
        if let Some(piece) = read.ok().filter(|piece| self.layout.matches(blocks, piece)) {
            return Ok(piece);
        }
        drop(permit);

        let (content, _permit) = self.reads.whole(self.bookmark.payload().ok_or_else(gone)?).await?;
        let piece = content.0.get(self.layout.in_content(blocks)).filter(|piece| self.layout.matches(blocks, piece));
        piece.map(<[u8]>::to_vec).ok_or_else(gone)
    }
}

impl Reader {
    pub(super) fn new(
        source: Source,
        payload: Bytes,
        permit: Option<OwnedSemaphorePermit>,
        mailbox: Arc<Mailbox>,
    ) -> Self {
        Self {
            source,
            position: 0,
            buffer: payload,
            taken_bytes: 0,
            permit,
            reading: None,
            failure: None,
            mailbox,
            hold: None,
        }
    }

    fn poll_piece(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<Result<Bytes, Failure>> {
        if self.reading.is_none()
            && let Some(rest) = self.source.cached(self.position, wanted)
        {
            return Poll::Ready(Ok(rest));
        }
        let wanted = wanted.max(2 * self.taken_bytes);
        let reading = self.reading.get_or_insert_with(|| tokio::spawn(self.source.clone().read(self.position, wanted)));
        let result = ready!(reading.poll_unpin(cx));
        self.reading = None;
        Poll::Ready(result.map_err(Failure::other)?)
    }
}

impl PayloadReader for Reader {
    fn remaining(&self) -> usize {
        self.source.layout.len - self.position
    }

    fn buffer(&self) -> &[u8] {
        &self.buffer
    }

    fn poll_fill(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<()>> {
        if self.buffer.is_empty() && self.failure.is_none() {
            match ready!(self.poll_piece(cx, wanted)) {
                Ok(piece) => self.buffer = piece,
                Err(reason) => {
                    let client_id: &str = &self.mailbox.id.client_id;
                    warn!(client_id, %reason, "connection closed: the rest of a stored message cannot be read");
                    self.mailbox.request_close(reason.clone().into());
                    self.failure = Some(reason);
                }
            }
        }
        Poll::Ready(self.failure.clone().map_or(Ok(()), |failure| Err(io::Error::other(failure))))
    }

    fn consume(&mut self, bytes: usize) {
        self.buffer.advance(bytes);
        self.position += bytes;
        self.taken_bytes += bytes;
    }

    fn release(&mut self) {
        self.buffer = Bytes::new();
        self.taken_bytes = 0;
        self.permit = None;
    }
}
