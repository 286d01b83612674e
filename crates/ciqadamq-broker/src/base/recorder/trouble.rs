//! The ways in which a device gets stuck, and how long each must go on. docs/reference/diagnosis.md has these figures.

use std::env;
use std::num::NonZeroU16;
use std::sync::LazyLock;

use ciqadamq_session_state::{ConnectionId, Millis, PayloadId, SessionId};

const MINUTE: Millis = 60_000;
/// A slow link carries at least this many bytes in a millisecond.
const SLOW_RATE: Millis = 1;

/// One failure of a device. Honest devices have some too, so only a streak of equal ones shows that a device is stuck.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// The client has pinged or closed its connection, and has not acknowledged this message.
    Unacknowledged(Awaited),
    /// The broker has closed the connection for this violation.
    ProtocolError(Box<str>),
    PacketTooLarge,
    /// Another connection has taken over a young connection, whose client was still there.
    Displaced,
}

/// A message that waits for its acknowledgement.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// A message of the log. Each connection of the session gets it again.
    Logged { session: SessionId, payload: PayloadId, bytes: u32 },
    /// A direct message, which ends with its connection.
    Direct { connection: ConnectionId, packet_id: NonZeroU16, bytes: u32 },
}

impl Trouble {
    /// Whether a streak of `count` failures within `duration` shows that the device is stuck.
    pub(super) fn is_proven_by(&self, count: u32, duration: Millis) -> bool {
        match self {
            Self::Unacknowledged(message) => {
                let transfer = Millis::from(message.bytes()) / SLOW_RATE;
                count >= 5 && duration >= effective(5 * MINUTE + transfer)
            }
            Self::ProtocolError(_) | Self::PacketTooLarge => count >= 5,
            // A proxy closes a half-open connection as promptly as a client does, so this takes more than a few.
            Self::Displaced => count >= 20,
        }
    }

    /// The time without a failure that ends a streak.
    pub(super) fn pause_max(&self) -> Millis {
        match self {
            // Pings are rare, and the acknowledgement shows a recovery at once.
            Self::Unacknowledged(_) => effective(15 * MINUTE),
            Self::ProtocolError(_) | Self::PacketTooLarge | Self::Displaced => effective(3 * MINUTE),
        }
    }
}

impl Awaited {
    pub(crate) fn bytes(self) -> u32 {
        match self {
            Self::Logged { bytes, .. } | Self::Direct { bytes, .. } => bytes,
        }
    }
}

/// The time itself, or a twentieth of it while `CIQADAMQ_TEST_SHORT_TIMERS` is set.
pub(crate) fn effective(time: Millis) -> Millis {
    static IS_SHORT: LazyLock<bool> = LazyLock::new(|| env::var_os("CIQADAMQ_TEST_SHORT_TIMERS").is_some());
    if cfg!(debug_assertions) && *IS_SHORT { time / 20 } else { time }
}
