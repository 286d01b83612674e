//! From Kafka to MQTT: the settings, the messages, and the offsets.

mod membership;
mod message;
mod offsets;
mod settings;
#[cfg(test)]
mod tests;

pub use self::membership::{Membership, Standing};
pub use self::message::{Record, Skip};
pub use self::offsets::{Pending, Place, Positions, Start};
pub use self::settings::{Settings, Source, Target};
