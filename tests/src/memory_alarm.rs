//! Raises the memory alarm of a node without filling its memory.

use crate::{Broker, BrokerOptions, Host, eventually};

/// The memory limit that [`options`] sets.
pub const LIMIT_BYTES: i64 = 300 << 20;

/// The options for [`raise`].
pub fn options(host: &Host) -> BrokerOptions {
    host.run(BrokerOptions::new().set("limits.memory_bytes", LIMIT_BYTES))
}

/// Holds the node's memory reading at 93 % of its limit, and waits for the alarm.
pub fn raise(host: &Host, node: &Broker) {
    host.set_resident_bytes(Some(LIMIT_BYTES / 100 * 93));
    eventually("the alarm starts", || node.rest.has_memory_alarm().then_some(()));
}
