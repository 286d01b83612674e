//! The key with which the backend makes the retry of a publish safe.

use thiserror::Error;

/// The User Property or AMQP header that holds the key.
pub const IDEMPOTENCY_PROPERTY: &str = "x-idempotency-key";
/// The longest key. It has room for a userid and a UUID.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 256;

/// Why a message's idempotency key is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("{}", self.as_str())]
pub enum KeyFault {
    /// The key is empty or too long, or is no text.
    Malformed,
    /// The message has several keys.
    Repeated,
    /// The message is delayed.
    Delayed,
}

impl KeyFault {
    /// The reason for the sender.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Malformed => "an idempotency key must be a text of 1 to 256 bytes",
            Self::Repeated => "a message can have only one idempotency key",
            Self::Delayed => "a delayed message cannot have an idempotency key",
        }
    }
}
