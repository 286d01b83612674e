//! A message in a queue, and the lists that hold such messages. They belong to the table that contains them.

mod backlog;
mod delivery;
mod job;
mod packed;
mod window;

pub(crate) use self::backlog::{Backlog, MESSAGE_OVERHEAD, SWEEP_INTERVAL};
pub use self::delivery::Delivery;
pub(crate) use self::delivery::{Class, Source};
pub(crate) use self::job::Job;
pub(crate) use self::packed::{Compact, Repeats};
pub use self::window::PACKET_IDS;
pub(crate) use self::window::{Slot, Window};
