//! Shared groups, declared or not, and the steps that their tests share.

mod changes;
mod declared;
mod ended;
mod limits;
mod losses;
mod members;
mod workers;

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, clean_worker};
use crate::values::*;

pub const SHARED: &str = "$share/g/in";

/// The name of that group in the traces of discards.
const LABEL: &str = "g/in";

pub fn key(shared: &str) -> SubscriptionKey {
    subscription(shared, Q1).key
}

fn declaration(change: impl FnOnce(&mut GroupDeclaration)) -> GroupDeclaration {
    let mut declaration = GroupDeclaration::default();
    change(&mut declaration);
    declaration
}

/// The broker's message expiry is a minute.
fn expiring_rig() -> Rig {
    let mut policy = chat_policy(Overflow::Refuse, 256);
    policy.message_expiry_secs = 60;
    Rig::with_version(LATEST_VERSION, policy, ROOMY)
}

impl Rig {
    fn change_group(&mut self, shared: &str, change: GroupChange) -> Result<Reply, Refusal> {
        self.operate(Operation::ChangeGroup(key(shared), Box::new(change)))
    }

    pub fn declare_group(&mut self, change: impl FnOnce(&mut GroupDeclaration)) -> Result<Reply, Refusal> {
        self.change_group(SHARED, GroupChange::Declare(declaration(change)))
    }

    pub fn send_input(&mut self, range: std::ops::Range<usize>) {
        numbers(range).iter().for_each(|text| _ = self.publish(lasting("in", text)).unwrap());
    }

    /// The number of messages that wait in the group. `None` if it has ended.
    pub fn waiting(&self) -> Option<usize> {
        self.state().group_backlog(&key(SHARED)).map(|backlog| backlog.len())
    }

    /// The messages that a new worker with a clean session gets.
    pub fn work_off(&mut self) -> Vec<String> {
        self.subscriber(clean_worker("new"), &[SHARED]);
        let texts = self.texts("new");
        self.disconnect("new");
        texts
    }
}
