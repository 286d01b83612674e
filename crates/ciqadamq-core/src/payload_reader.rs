//! The contract between a connection's output and the store that has a large payload.

use std::io;
use std::task::{Context, Poll};

/// A position in a stored payload. The connection reads the next piece when its socket has room.
///
/// A new reader may have the whole payload in its buffer, and may delay other reads until it gives that up. Write what the
/// socket takes at once, and then call [`Self::release`].
pub trait PayloadReader: Send + Sync {
    /// The number of bytes after the position.
    fn remaining(&self) -> usize;

    /// The next bytes that are in memory.
    fn buffer(&self) -> &[u8];

    /// Reads about `wanted` bytes if the buffer is empty.
    ///
    /// # Errors
    /// If the payload is damaged or gone. All later calls fail too, and the connection must close.
    fn poll_fill(&mut self, cx: &mut Context<'_>, wanted: usize) -> Poll<io::Result<()>>;

    /// Moves the position past these bytes of the buffer.
    fn consume(&mut self, bytes: usize);

    /// Empties the buffer, and keeps the position. Call it before each wait for the socket.
    fn release(&mut self);
}
