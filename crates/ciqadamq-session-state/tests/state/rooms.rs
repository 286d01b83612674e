//! Rooms at their real size, with UUIDs as userids.

pub mod allocator;
mod equivalence;
mod full_store;
mod lists;
mod memory;
mod queues;

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{CHAT, chat_policy, device};
use crate::values::*;

const TOPIC: &str = "chat/{userid}/room";
const MONTH_SECS: u32 = 30 * 86_400;
pub const PUSH_WORKER: &str = "$share/push/$events/offline/+";
pub const RECEIPT_WORKER: &str = "$share/receipts/$events/delivered/+";

/// A rig with the broker's work budget, which checks no entry.
pub fn site(version: u16, overflow: Overflow, limits: Limits) -> Rig {
    let mut policy = chat_policy(overflow, 256);
    policy.work_per_entry = Policy::default().work_per_entry;
    let mut rig = Rig::with_version(version, policy, limits);
    rig.checks_entries = false;
    rig
}

/// Userids that no other test has, so that their states share no memory.
pub fn userids(count: usize) -> Vec<String> {
    let test = crc32fast::hash(std::thread::current().name().unwrap_or_default().as_bytes());
    (0..count).map(|number| format!("{test:08x}-7c1e-4b6a-9d3f-{number:012x}")).collect()
}

pub fn room_message(text: &str, size: u32) -> Message {
    Message { expiry_secs: MONTH_SECS, ..sized(TOPIC, text, size) }
}

impl Rig {
    /// Each user gets a phone, which subscribes and leaves. Its Client Identifier is the userid.
    pub fn absent_members(&mut self, count: usize) -> Vec<String> {
        let members = userids(count);
        for userid in &members {
            self.subscriber(device(userid, userid), &[&format!("chat/{userid}/#")]);
            self.disconnect(userid);
        }
        members
    }

    pub fn publish_to_room(&mut self, members: &[String], message: Message) -> Result<Reply, Refusal> {
        self.publish_to(&members.iter().map(String::as_str).collect::<Vec<_>>(), message)
    }
}
