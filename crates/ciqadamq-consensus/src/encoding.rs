//! Values as bytes, for the logs and for calls between nodes: a version byte, then postcard.

use std::ops::Range;

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

/// Why a value was not encoded or decoded. The text continues a sentence that names the value.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EncodingError {
    /// There are no bytes.
    #[error("is empty")]
    Empty,
    /// Another version has written the bytes.
    #[error("uses version {found}, but this node uses {expected}; run one version on all nodes")]
    Version {
        /// The version in the bytes.
        found: u8,
        /// The version of this node.
        expected: u8,
    },
    /// Bytes follow the value.
    #[error("has trailing bytes")]
    TrailingBytes,
    /// The bytes do not fit the type.
    #[error(transparent)]
    Postcard(#[from] postcard::Error),
}

/// Encodes a value after its version.
pub fn encode<T: Serialize>(version: u8, value: &T) -> Result<Vec<u8>, EncodingError> {
    Ok(postcard::to_stdvec(&(version, value))?)
}

/// A range of what [`encode`] returns, without the memory for the rest. The result is shorter where the encoding ends.
pub fn encode_part<T: Serialize>(version: u8, value: &T, range: Range<usize>) -> Result<Vec<u8>, EncodingError> {
    let part = Part { bytes: Vec::with_capacity(range.len()), range, position: 0 };
    Ok(postcard::serialize_with_flavor(&(version, value), part)?)
}

/// Keeps the bytes of a range, and skips the others.
struct Part {
    range: Range<usize>,
    /// The number of bytes that have passed.
    position: usize,
    bytes: Vec<u8>,
}

impl Flavor for Part {
    type Output = Vec<u8>;

    fn try_extend(&mut self, bytes: &[u8]) -> postcard::Result<()> {
        let within = |offset: usize| offset.saturating_sub(self.position).min(bytes.len());
        self.bytes.extend_from_slice(&bytes[within(self.range.start)..within(self.range.end)]);
        self.position += bytes.len();
        Ok(())
    }

    fn try_push(&mut self, byte: u8) -> postcard::Result<()> {
        self.try_extend(&[byte])
    }

    fn finalize(self) -> postcard::Result<Vec<u8>> {
        Ok(self.bytes)
    }
}

/// Decodes a value of this version.
pub fn decode<T: DeserializeOwned>(version: u8, bytes: &[u8]) -> Result<T, EncodingError> {
    let (&found, rest) = bytes.split_first().ok_or(EncodingError::Empty)?;
    if found != version {
        return Err(EncodingError::Version { found, expected: version });
    }
    match postcard::take_from_bytes(rest)? {
        (value, []) => Ok(value),
        _ => Err(EncodingError::TrailingBytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_of_any_size_add_up_to_the_encoding() {
        let value = (300_u64, "a longer text", Some(7_u8), "");
        let whole = encode(1, &value).unwrap();
        for part_bytes in 1..=whole.len() + 1 {
            let starts = (0..whole.len()).step_by(part_bytes);
            let parts: Vec<_> = starts.map(|at| encode_part(1, &value, at..at + part_bytes).unwrap()).collect();
            assert_eq!(parts, whole.chunks(part_bytes).collect::<Vec<_>>());
        }
    }
}
