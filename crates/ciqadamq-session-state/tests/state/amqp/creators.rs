//! The creator of a queue, its adoption by a trusted login, and the guarantees of `reject-publish`.

use ciqadamq_core::QueueArgument::Number;
use ciqadamq_core::{QueueDeclaration, QueueRequest};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::{REJECTING, dead_letter_to, routing_key, ttl};
use crate::rig::chat::{CHAT, ROOMY, chat_policy, device, rig};
use crate::values::*;

fn declare() -> QueueRequest {
    QueueDeclaration::from_arguments([]).unwrap().into_request()
}

fn is_backends(rig: &Rig, name: &str) -> bool {
    rig.state().largest_queues().find(|queue| queue.holder == QueueHolder::Queue(name)).unwrap().is_backend
}

/// A message from a device that the driver delivers to nobody itself.
fn publish_from_device(rig: &mut Rig, text: &str) -> Result<Reply, Refusal> {
    let id = rig.user("device");
    let mut publication = Publication::new(Message { publisher: "device".into(), ..message("in", Q1, text) });
    publication.has_direct_recipients = false;
    rig.node.publish(rig.version, id, publication).unwrap();
    rig.reply()
}

#[test]
fn a_users_queue_with_reject_publish_refuses_a_message_that_is_for_it_alone() {
    let mut rig = rig(Overflow::DropOldest, CHAT);
    rig.users_queue("narrow", "work", &[REJECTING, ("x-max-length", Number(100))], &[("amq.topic", "in")]);
    let accepted = numbers(0..300).iter().filter(|text| publish_from_device(&mut rig, text).is_ok()).count();
    assert_eq!((accepted, rig.last_refusal()), (100, Some(("work", "length_limit"))));
    // The queue cannot keep a message from another recipient.
    rig.subscriber(device("phone", "ann"), &["in"]);
    publish_from_device(&mut rig, "both").unwrap();
    assert_eq!((rig.texts("phone"), rig.drain("work")), (vec!["both".to_owned()], numbers(0..100)));
}

#[test]
fn a_users_queue_with_reject_publish_keeps_what_it_has_taken_in_a_full_store() {
    let mut rig = rig(Overflow::DropOldest, Limits { queue_messages: 50, store_messages: 100, ..ROOMY });
    rig.users_queue("narrow", "work", &[REJECTING], &[("amq.topic", "in")]);
    let accepted = numbers(0..300).iter().take_while(|text| publish_from_device(&mut rig, text).is_ok()).count();
    assert!((1..300).contains(&accepted), "{accepted}");
    for name in (0..40).map(|number| format!("phone{number}")) {
        rig.offline(&name);
        rig.publish_numbers(&name, Q1, 0..5);
    }
    assert!(rig.state().evicted() > 0);
    assert_eq!(rig.drain("work"), numbers(0..accepted));
}

#[test]
fn a_trusted_declaration_adopts_a_users_queue_and_a_users_declaration_does_not() {
    let mut rig = rig(Overflow::DropOldest, Limits { queue_messages: 3, ..CHAT });
    rig.users_queue("eve", "work", &[], &[("amq.topic", "in")]);
    rig.publish_numbers("in", Q1, 0..1);
    rig.ask_as_user("ann", "work", declare()).unwrap();
    assert!(!is_backends(&rig, "work"));
    rig.ask("work", declare()).unwrap();
    rig.ask_as_user("eve", "work", declare()).unwrap();
    rig.publish_numbers("in", Q1, 1..10);
    assert_eq!((rig.restored().drain("work"), rig.drain("work")), (numbers(0..10), numbers(0..10)));
}

#[test]
fn an_administrators_declaration_adopts_a_users_queue_too() {
    let mut rig = rig(Overflow::DropOldest, CHAT);
    rig.users_queue("eve", "work", &[], &[("amq.topic", "in")]);
    rig.publish_numbers("in", Q1, 0..1);
    let command = QueueCommand { session: None, name: "work".into(), request: declare() };
    rig.operate(Operation::Queue(Box::new(command))).unwrap();
    assert_eq!((is_backends(&rig, "work"), rig.state().account("eve").queues), (true, 0));
}

#[test]
fn dead_letters_get_the_rights_of_the_login_that_replaces_a_retired_creator() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    let arguments = [ttl(0), dead_letter_to("amq.topic"), routing_key("phone")];
    let request = || QueueDeclaration::from_arguments(arguments).unwrap().into_request();
    let manage = |rig: &mut Rig, username: &str, retired: Option<&str>| {
        let command = QueueCommand { session: None, name: "delay".into(), request: request() };
        let mut management = Management::new(TopologyChange::Queue(command));
        management.author = Some(Author { username: username.into(), account: None });
        management.retired_creator = retired.map(Into::into);
        rig.operate(Operation::Manage(Box::new(management))).unwrap();
        rig.send("", "delay", "job").unwrap();
        let creator = rig.next_referral().unwrap().creator;
        rig.resolve(Resolution::Forbidden);
        creator
    };
    let old = Creator::User("old".into());
    assert_eq!(manage(&mut rig, "old", None), old);
    assert_eq!(manage(&mut rig, "new", None), old);
    assert_eq!(manage(&mut rig, "new", Some("another")), old);
    assert_eq!(manage(&mut rig, "new", Some("old")), Creator::User("new".into()));
}

#[test]
fn a_queue_that_an_administrator_declares_for_a_user_counts_in_its_account() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.limit_accounts(|policy| policy.account_bytes = 10_000);
    let mut declare_for_eve = |name: &String| {
        let command = QueueCommand { session: None, name: name.as_str().into(), request: declare() };
        let mut management = Management::new(TopologyChange::Queue(command));
        management.author = Some(Author { username: "eve".into(), account: Some("eve".into()) });
        rig.operate(Operation::Manage(Box::new(management))).is_ok()
    };
    let declared = numbers(0..100).iter().take_while(|name| declare_for_eve(name)).count();
    assert!((1..100).contains(&declared), "{declared}");
    rig.send("", "0", "job").unwrap();
    assert_eq!((is_backends(&rig, "0"), rig.last_refusal()), (false, Some(("eve", "account_full"))));
}

#[test]
fn a_login_that_has_become_trusted_protects_its_queues_without_declaring_them() {
    let mut rig = Rig::with_version(5, chat_policy(Overflow::DropOldest, 256), Limits { queue_messages: 3, ..CHAT });
    rig.users_queue("narrow", "work", &[], &[("amq.topic", "in")]);
    rig.disconnect("narrow");
    let attach = Attach { owner: owner("narrow", 1), ..clean("narrow") };
    rig.node.connect(5, attach, None, Client::new(1.try_into().unwrap(), true)).unwrap();
    rig.settle();
    rig.version = 6;
    rig.commit(Vec::new());
    rig.publish_numbers("in", Q1, 0..10);
    assert_eq!(rig.drain("work"), numbers(0..10));
}
