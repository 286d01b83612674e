//! A byte queue that holds no memory while it is empty.

use std::ops::Range;

/// The smallest output allocation, so that a run of acknowledgements does not reallocate for each one.
const OUTPUT_CAPACITY_MIN: usize = 256;

#[derive(Default)]
pub(crate) struct Buffer {
    bytes: Vec<u8>,
    consumed: usize,
}

impl Buffer {
    pub fn pending(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }

    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    pub fn consume(&mut self, len: usize) {
        if len >= self.pending().len() {
            *self = Self::default();
        } else {
            self.consumed += len;
        }
    }

    /// Removes a part of the pending bytes.
    pub(crate) fn remove(&mut self, range: Range<usize>) {
        self.bytes.drain(self.consumed + range.start..self.consumed + range.end);
        self.consume(0);
    }

    /// Frees the consumed bytes.
    pub(crate) fn compact(&mut self) {
        if self.consumed > 0 {
            *self = Self { bytes: self.pending().to_vec(), consumed: 0 };
        }
    }

    /// Appends input. The capacity doubles as bytes arrive, but not past `expected_len`, so a packet costs no more than
    /// its size and a false Remaining Length reserves nothing.
    pub fn append(&mut self, bytes: &[u8], expected_len: usize) {
        self.compact();
        let needed = self.bytes.len() + bytes.len();
        if needed > self.bytes.capacity() {
            let capacity = (self.bytes.capacity() * 2).min(expected_len).max(needed);
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// Appends output. An empty buffer takes over the other's memory, which saves the copy.
    pub(crate) fn extend(&mut self, other: Self) {
        if self.pending().is_empty() {
            *self = other;
        } else {
            self.reserve(other.pending().len()).extend_from_slice(other.pending());
        }
    }

    /// Makes room for `len` bytes of output and returns the vector to push them to.
    pub(crate) fn reserve(&mut self, len: usize) -> &mut Vec<u8> {
        if self.bytes.capacity() - self.bytes.len() < len {
            // Compact only if that moves no more bytes than were consumed, which keeps the cost per byte constant.
            if self.consumed >= self.pending().len() {
                self.compact();
            }
            self.bytes.reserve(len.max(OUTPUT_CAPACITY_MIN));
        }
        &mut self.bytes
    }
}
