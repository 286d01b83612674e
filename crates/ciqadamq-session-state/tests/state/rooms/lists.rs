//! One message for a list of users.

use ciqadamq_core::QueueArgument::Number;
use ciqadamq_core::{Address, ExchangeName, LISTED_USERS_MAX, Routing};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::REJECTING;
use crate::rig::chat::{CHAT, chat_policy, device, rig, worker};
use crate::values::*;

const TOPIC: &str = "chat/{userid}";

fn text(text: &str) -> Message {
    message(TOPIC, Q1, &format!("{text} for {{userid}}"))
}

fn join(rig: &mut Rig, client_id: &str, userid: &str) {
    rig.subscriber(device(client_id, userid), &[&format!("chat/{userid}")]);
    rig.disconnect(client_id);
}

fn visit(rig: &mut Rig, client_id: &str, userid: &str) -> Vec<String> {
    rig.connect(device(client_id, userid), 100);
    rig.texts(client_id)
}

#[test]
fn each_distinct_user_has_its_copy_its_push_event_and_its_receipt() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.subscriber(worker("backend"), &["$events/offline/+", "$events/delivered/+"]);
    for (client_id, userid) in [("phone", "ann"), ("desktop", "ann"), ("tablet", "bob"), ("watch", "cy")] {
        join(&mut rig, client_id, userid);
    }
    assert_eq!(rig.publish_to(&["ann", "bob", "ann", "dee"], text("A")), Ok(Reply::Published(3)));
    assert_eq!(rig.store.payloads.len(), 1);
    for mut rig in [rig.restored(), rig] {
        let pushes =
            ["push A for ann to ann: offline", "push A for bob to bob: offline", "push A for dee to dee: no_session"];
        assert_eq!(rig.resume_worker("backend"), pushes);
        assert_eq!([visit(&mut rig, "phone", "ann"), visit(&mut rig, "desktop", "ann")], [["A for ann"]; 2]);
        assert_eq!(visit(&mut rig, "tablet", "bob"), ["A for bob"]);
        assert_eq!(visit(&mut rig, "watch", "cy"), NONE);
        assert_eq!(rig.texts("backend"), ["phone got A for ann", "tablet got A for bob"]);
        assert_eq!(rig.state().usage(), Usage::default());
    }
}

#[test]
fn a_user_whose_clean_session_gets_the_message_has_no_push_event() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.subscriber(worker("backend"), &["$events/offline/+"]);
    let mut publication = Publication::new(text("A"));
    publication.users = listed(&["ann", "bob"]);
    publication.users[0].is_reached_directly = true;
    rig.publish_fully(publication).unwrap();
    assert_eq!(rig.texts("backend"), ["push A for bob to bob: no_session"]);
}

#[test]
fn a_room_of_500_takes_80_kb_and_a_larger_payload_counts_once() {
    let stored_bytes = |size| {
        let mut rig = rig(Overflow::DropOldest, CHAT);
        rig.checks_entries = false;
        rig.absent_worker("pusher", "$share/g/$events/offline/+");
        let members = numbers(0..500);
        for userid in &members {
            ["phone", "desktop"].iter().for_each(|kind| join(&mut rig, &format!("{kind}{userid}"), userid));
        }
        let members: Vec<_> = members.iter().map(String::as_str).collect();
        assert_eq!(rig.publish_to(&members, sized(TOPIC, "A", size)), Ok(Reply::Published(1000)));
        rig.check();
        rig.state().usage().bytes
    };
    let small = stored_bytes(2100);
    assert!(small <= 80_000, "{small}");
    assert_eq!(stored_bytes(102_100), small + 100_000);
}

#[test]
fn a_full_queue_drops_the_messages_of_a_room_before_private_ones() {
    let mut rig = rig(Overflow::DropOldest, Limits { queue_messages: 3, ..CHAT });
    join(&mut rig, "phone", "ann");
    rig.publish(message("chat/ann", Q1, "private")).unwrap();
    rig.publish_to(&["ann"], text("alone")).unwrap();
    numbers(0..9).iter().for_each(|number| _ = rig.publish_to(&["ann", "bob"], text(number)).unwrap());
    assert_eq!(visit(&mut rig, "phone", "ann"), ["private", "alone for ann", "8 for ann"]);
}

#[test]
fn all_copies_are_taken_or_none() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    join(&mut rig, "phone", "ann");
    rig.queue("audit", &[REJECTING, ("x-max-length", Number(3))], &[("amq.topic", "chat.*")]);
    rig.publish_to(&["ann", "bob"], text("A")).unwrap();
    assert_eq!(rig.publish_to(&["ann", "bob"], text("B")), Err(Refusal::StoreFull));
    assert_eq!(visit(&mut rig, "phone", "ann"), ["A for ann"]);
    assert_eq!(rig.drain("audit"), ["A for ann", "A for bob"]);
}

#[test]
fn a_list_from_amqp_follows_the_bindings_of_each_users_key() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    join(&mut rig, "phone", "ann");
    rig.queue("bob", &[], &[("amq.topic", "chat.bob")]);
    let address = Address::new(ExchangeName::Mqtt, "chat.{userid}");
    let routing = Routing { address, may_enter_mqtt: true, body_bytes: 1 };
    let mut publication = Publication::new(text("A"));
    publication.from_amqp = Some(FromAmqp { routing, expiry_millis: None, priority: 0 });
    publication.users = listed(&["ann", "bob"]);
    assert_eq!(rig.publish_fully(publication), Ok(Reply::Published(2)));
    assert_eq!([visit(&mut rig, "phone", "ann"), rig.drain("bob")], [["A for ann"], ["A for bob"]]);
}

#[test]
fn an_invalid_list_publishes_nothing() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    join(&mut rig, "phone", "ann");
    for userid in ["", "a/b", "+", "#"] {
        assert_eq!(rig.publish_to(&["ann", userid], text("A")), Err(Refusal::Invalid), "{userid}");
    }
    for topic in ["chat/ann", "chat/x{userid}", "{userid}/{userid}"] {
        assert_eq!(rig.publish_to(&["ann"], message(topic, Q1, "A")), Err(Refusal::Invalid), "{topic}");
    }
    assert_eq!(rig.publish_to(&["ann"], retained(TOPIC, "A")), Err(Refusal::Invalid));
    assert_eq!(rig.publish_to(&["ann"; LISTED_USERS_MAX + 1], text("A")), Err(Refusal::Invalid));
    assert_eq!(rig.state().usage(), Usage::default());
}

#[test]
fn a_banned_user_of_a_list_has_no_push_event_from_version_10_on() {
    for (version, banned_events) in [(9, 1), (10, 0)] {
        let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, 256), CHAT);
        rig.subscriber(worker("backend"), &["$events/offline/+"]);
        join(&mut rig, "phone", "ann");
        rig.change_userid("ann", UseridChange::Ban);
        rig.publish_to(&["ann", "bob"], text("A")).unwrap();
        let pushes = ["push A for ann to ann: no_session", "push A for bob to bob: no_session"];
        assert_eq!(rig.texts("backend"), pushes[1 - banned_events..]);
        assert_eq!(rig.state().usage(), Usage::default());
    }
}
