//! The features that version 4 has added, one behaviour at a time. They run under the latest version.

mod admission;
mod consumers;
mod dead_letters;
mod delayed;
mod exchanges;
mod groups;
mod losses;
mod outbox;
mod presence;
mod push;
mod store;
pub mod topology;

use ciqadamq_core::{QueueRequest, QueueSettings};
use ciqadamq_session_state::*;

use crate::rig::{Rig, SUPERUSER, policy};
use crate::values::*;

/// Limits under which a queue of an online session may grow beyond its length.
pub const ROOMY: Limits = Limits { queue_bytes: 64 << 20, ..LIMITS };

pub fn chat_policy(overflow: Overflow, stream_subscribers: u32) -> Policy {
    let mut policy = policy(stream_subscribers, 100);
    policy.overflow = overflow;
    policy.fanout_prefixes = vec!["fanout".into()];
    policy
}

pub fn rig(overflow: Overflow, limits: Limits) -> Rig {
    Rig::with_version(LATEST_VERSION, chat_policy(overflow, 256), limits)
}

pub fn numbers(range: std::ops::Range<usize>) -> Vec<String> {
    range.map(|number| number.to_string()).collect()
}

pub fn device(client_id: &str, userid: &str) -> Attach {
    Attach { owner: owner(userid, 1), expiry_secs: u32::MAX, ..persistent(client_id) }
}

pub fn worker(client_id: &str) -> Attach {
    device(client_id, SUPERUSER)
}

pub fn sized(topic: &str, text: &str, size: u32) -> Message {
    Message { size: size.try_into().unwrap(), ..message(topic, Q1, text) }
}

impl Rig {
    /// A session of its own user that subscribes to its name, and is offline.
    pub fn offline(&mut self, name: &str) {
        self.subscriber(device(name, name), &[name, "fanout/#"]);
        self.disconnect(name);
    }

    /// The messages that an offline session gets when its client returns.
    pub fn fetch(&mut self, name: &str) -> Vec<String> {
        self.connect(device(name, name), 100);
        let texts = self.texts(name);
        self.disconnect(name);
        texts
    }

    pub fn durable_queue(&mut self, name: &str, key: &str) {
        let settings = QueueSettings { is_durable: true, ..QueueSettings::default() };
        for request in [QueueRequest::Declare(settings), QueueRequest::Bind(key.into())] {
            let command = QueueCommand { session: None, name: name.into(), request };
            self.operate(Operation::Queue(Box::new(command))).unwrap();
        }
    }
}

#[test]
fn version_3_refuses_the_changes_of_version_4() {
    let operation = Operation::ForgetPresence("ann".into());
    let process = Process { node: 1, boot: 1 };
    let operation = Change::Operation { process, sequence: 1, identities: Identities::default(), operation };
    for change in [operation, Change::ConfigureDelivery(DeliveryPolicy::default())] {
        assert!(Change::encode_all(GROUP, 3, std::slice::from_ref(&change)).is_err());
        assert!(Change::encode_all(GROUP, 4, &[change]).is_ok());
    }
}

#[test]
fn an_upgrade_keeps_queues_that_are_over_the_new_limits() {
    let mut rig = Rig::new(chat_policy(Overflow::Refuse, 256), Limits { store_messages: 100, ..ROOMY });
    rig.offline("phone");
    rig.publish_numbers("phone", Q1, 0..70);
    rig.version = 4;
    rig.commit(Vec::new());
    assert_eq!(rig.state().version(), 4);
    assert_eq!(rig.fetch("phone"), numbers(0..70));
}

#[test]
fn the_formats_of_version_4_do_not_change() {
    let mut rig = Rig::with_version(4, chat_policy(Overflow::DropOldest, 2), Limits { queue_messages: 1, ..ROOMY });
    rig.configure(|policy| {
        policy.affinity = Some(Affinity::Topic);
        policy.push_wait_secs = 10;
    });
    rig.subscriber(worker("backend"), &["$share/g/$events/#"]);
    rig.offline("ann");
    rig.subscriber(device("bob", "bob"), &["bob", "fanout/#"]);
    for topic in ["ann", "ann", "bob", "fanout/x", "fanout/x"] {
        rig.publish(message(topic, Q1, "text")).unwrap();
    }
    rig.node.delay(rig.connections["bob"], message("ann", Q1, "later"), 60, None).unwrap();
    rig.reply().unwrap();
    rig.retry_loop();
    rig.send("", "work", "job").unwrap();
    rig.reject_next("work");
    let snapshot = rig.state().encode(GROUP).unwrap();
    let checksums = [&rig.log, &rig.restored().log, &snapshot].map(|bytes| crc32fast::hash(bytes));
    assert_eq!(checksums, [1_203_216_665, 94_340_205, 921_633_279]);
}
