//! The calls that a checkpoint makes on sled.

use std::path::Path;
use std::sync::atomic::Ordering;

use sled::Batch;

use super::{Base, BaseError, encode_key};
use crate::Millis;
use crate::state::Key;
use crate::wire::Put;

impl Base {
    /// Whether a write has failed. sled then refuses writes until it is reopened, but can still be read.
    pub(crate) fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Writes values; nothing is durable before [`finish`](Self::finish).
    pub(crate) fn write(&self, values: Vec<(Key, Option<Vec<u8>>)>) -> Result<(), BaseError> {
        #[cfg(test)]
        crate::trial::step(&self.path)?;
        let mut batch = Batch::default();
        for (key, value) in values {
            match value {
                Some(value) => batch.insert(encode_key(&key), value),
                None => batch.remove(encode_key(&key)),
            }
        }
        self.written(self.db.apply_batch(batch))
    }

    /// Bytes on disk.
    pub(crate) fn bytes(&self) -> u64 {
        self.db.size_on_disk().unwrap_or(0)
    }
}

/// The value of a message: when it expires, and its bytes.
pub(crate) fn value(expires_at: Millis, message: &[u8]) -> Vec<u8> {
    let mut value = Vec::with_capacity(8 + message.len());
    value.i64(expires_at);
    value.extend_from_slice(message);
    value
}
