//! Lets postcard write to a stream and read from one, so that no snapshot is in memory as a whole.

use std::io::{self, Read, Write};

/// The bytes that are read or written at once.
const PIECE_BYTES: u64 = 64 << 10;

/// Keeps the error of a failed write, which postcard's own writer discards. The caller must be able to tell a full disk
/// from a broken one.
pub(super) struct WriteFlavor<'a, W> {
    output: W,
    failure: &'a mut Option<io::Error>,
    /// Collects the many small values, each of which would otherwise cost a call of `output`.
    buffer: Bytes,
}

impl<'a, W: Write> WriteFlavor<'a, W> {
    pub(super) fn new(output: W, failure: &'a mut Option<io::Error>) -> Self {
        Self { output, failure, buffer: Bytes(Vec::new()) }
    }

    #[cold]
    fn flush(&mut self) -> postcard::Result<()> {
        let written = self.output.write_all(&self.buffer.0);
        self.buffer.0.clear();
        written.map_err(|error| {
            *self.failure = Some(error);
            postcard::Error::SerializeBufferFull
        })
    }
}

impl<W: Write> postcard::ser_flavors::Flavor for WriteFlavor<'_, W> {
    type Output = ();

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        self.buffer.try_extend(bytes)?;
        if self.buffer.0.len() as u64 >= PIECE_BYTES { self.flush() } else { Ok(()) }
    }

    fn finalize(mut self) -> postcard::Result<()> {
        self.flush()
    }
}

/// Keeps the error of a failed read. Unlike postcard's own reader, it needs no buffer for all strings together.
pub(super) struct ReadFlavor<'a> {
    source: &'a mut dyn Read,
    failure: &'a mut Option<io::Error>,
    buffer: Vec<u8>,
    taken: usize,
}

impl<'a> ReadFlavor<'a> {
    pub(super) fn new(source: &'a mut dyn Read, failure: &'a mut Option<io::Error>) -> Self {
        Self { source, failure, buffer: Vec::new(), taken: 0 }
    }

    /// The buffer grows only as bytes arrive, so a false length reserves nothing.
    #[cold]
    fn fill(&mut self, len: usize) -> postcard::Result<()> {
        self.buffer.drain(..std::mem::take(&mut self.taken));
        let read = self.source.take(PIECE_BYTES.max(len as u64)).read_to_end(&mut self.buffer);
        if let Err(error) = read {
            *self.failure = Some(error);
            self.buffer.clear();
        }
        if self.buffer.len() >= len { Ok(()) } else { Err(postcard::Error::DeserializeUnexpectedEnd) }
    }
}

impl<'de> postcard::de_flavors::Flavor<'de> for ReadFlavor<'de> {
    /// Whether bytes are left.
    type Remainder = bool;
    type Source = ();

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        self.try_take_n_temp(1).map(|bytes| bytes[0])
    }

    fn try_take_n(&mut self, _: usize) -> postcard::Result<&'de [u8]> {
        Err(postcard::Error::WontImplement)
    }

    #[inline]
    fn try_take_n_temp<'a>(&'a mut self, len: usize) -> postcard::Result<&'a [u8]>
    where
        'de: 'a,
    {
        if self.buffer.len() - self.taken < len {
            self.fill(len)?;
        }
        self.taken += len;
        Ok(&self.buffer[self.taken - len..self.taken])
    }

    fn finalize(mut self) -> postcard::Result<bool> {
        Ok(self.pop().is_ok())
    }
}

/// Appends to a vector that may have room already.
pub(super) struct Bytes(pub(super) Vec<u8>);

impl postcard::ser_flavors::Flavor for Bytes {
    type Output = Vec<u8>;

    #[inline]
    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.0.push(byte);
        Ok(())
    }

    #[inline]
    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        match bytes {
            // Most numbers are too short to be worth a call of `memcpy`.
            [byte] => self.0.push(*byte),
            &[first, second] => self.0.extend_from_slice(&[first, second]),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.0)
    }
}
