//! Large sets of Retained Messages.

mod interleaving;
mod replays;

use ciqadamq_session_state::*;

use crate::rig::chat::{ROOMY, device};
use crate::rig::{Rig, policy};
use crate::values::*;

/// The most dropped messages that one entry reports one by one.
pub const DROP_NOTICES_MAX: usize = 1 << 16;

/// A Retained Message that belongs to nobody and does not expire.
fn kept(topic: &str, text: &str) -> Message {
    Message { retain: Retain::Set { expiry_secs: u32::MAX, owner: None }, ..message(topic, Q1, text) }
}

/// The topics sort by their numbers.
fn topic_of(number: usize) -> String {
    format!("news/{number:06}/text")
}

/// A rig whose Retained Messages have their numbers as their texts. `ann` is connected.
pub fn with_retained(version: u16, work_per_entry: u32, limits: Limits, count: usize) -> Rig {
    let mut rig = Rig::with_version(version, policy(256, work_per_entry), limits);
    rig.publish_at_once((0..count).map(|number| kept(&topic_of(number), &number.to_string())));
    rig.connect(device("ann", "ann"), 100);
    rig
}

/// Like [`with_retained`], with the broker's work budget and no check of each entry.
pub fn site(version: u16, count: usize) -> Rig {
    let mut rig = with_retained(version, Policy::default().work_per_entry, ROOMY, count);
    rig.checks_entries = false;
    rig
}

impl Rig {
    /// Applies one entry with these subscriptions, and leaves the work of later ones.
    pub fn begin_subscribing(&mut self, client_id: &str, filters: &[&str]) {
        for filter in filters {
            self.node.request(self.connections[client_id], Request::Subscribe(subscription(filter, Q1))).unwrap();
        }
        self.step();
        self.events.clear();
    }

    fn is_replaying_to(&self, client_id: &str) -> bool {
        self.state().is_replaying_to(self.state().session(client_id).unwrap().handle().session)
    }
}
