//! From MQTT to Kafka: the settings, the records, and their order across failures.

mod outbox;
mod record;
mod settings;
#[cfg(test)]
mod tests;

pub use self::outbox::{Fault, Outbox, Verdict};
pub use self::record::{Record, headers};
pub use self::settings::{Route, Settings};
