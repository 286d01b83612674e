//! What happens to the stored messages when a new cluster version comes into force.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{CHAT, ROOMY, chat_policy, worker};
use crate::values::*;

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
fn an_upgrade_keeps_the_status_of_queues_and_stops_their_dropping() {
    let limits = Limits { queue_messages: 10, store_messages: 100, ..LIMITS };
    let mut rig = Rig::with_version(4, chat_policy(Overflow::DropOldest, 256), limits);
    rig.users_queue("legacy", "input", &[], &[("amq.topic", "chatsync")]);
    rig.absent_worker("backend", "$share/g/chatsync");
    rig.publish_numbers("chatsync", Q1, 0..10);
    rig.version = 5;
    rig.publish_numbers("chatsync", Q1, 10..60);
    assert!(rig.state().largest_queues().all(|queue| queue.is_backend));
    assert_eq!((rig.resume_worker("backend"), rig.drain("input")), (numbers(0..60), numbers(0..60)));
}

#[test]
fn the_upgrade_frees_a_user_whom_forgotten_queues_have_stopped() {
    let mut rig = Rig::with_version(5, chat_policy(Overflow::Refuse, 256), CHAT);
    rig.limit_accounts(|policy| policy.input_messages = 30);
    ["a", "b", "c"].iter().for_each(|name| rig.durable_queue(name, "in"));
    rig.subscriber(worker("backend"), &["$share/g/in"]);
    assert_eq!(rig.accepted_from("ann", "in", 50), 10);
    rig.version = 6;
    assert_eq!(rig.accepted_from("ann", "in", 50), 50);
    assert_eq!((rig.texts("backend").len(), rig.ready("a")), (60, 60));
}
