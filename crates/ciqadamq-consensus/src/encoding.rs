//! Values as bytes, for the logs and for calls between nodes: a version byte, then postcard.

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
