//! Rooms in a store that is full, or that only seemed so.

use ciqadamq_core::{Address, ExchangeName, Routing};

use super::*;
use crate::rig::chat::worker;

/// Room for about 200 messages to 200 members.
const SMALL: Limits = Limits { store_bytes: 2_000_000, ..CHAT };

fn private(userid: &str, text: &str) -> Message {
    Message { topic: format!("chat/{userid}/inbox").into(), ..room_message(text, 200) }
}

fn send_to_room(rig: &mut Rig, members: &[String], texts: std::ops::Range<usize>) {
    numbers(texts).iter().for_each(|text| _ = rig.publish_to_room(members, room_message(text, 200)).unwrap());
}

#[test]
fn a_worker_that_restarts_in_a_store_full_of_old_messages_gets_every_receipt() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, Limits { store_messages: 1600, ..CHAT });
    let members = rig.absent_members(41);
    let (reader, absent) = members.split_first().unwrap();
    absent.iter().cycle().take(1600).for_each(|userid| _ = rig.publish(private(userid, "old")).unwrap());
    rig.absent_worker("receipts", RECEIPT_WORKER);
    rig.connect(device(reader, reader), 100);
    for text in numbers(0..300) {
        rig.publish(private(reader, &text)).unwrap();
        assert_eq!(rig.texts(reader), [text]);
    }
    rig.check();
    assert_eq!(rig.resume_worker("receipts").len(), 300);
}

#[test]
fn unread_receipts_leave_half_of_the_store_to_rooms_behind_an_older_private_message() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, Limits { store_messages: 400, ..CHAT });
    let members = rig.absent_members(41);
    let (reader, absent) = members.split_first().unwrap();
    rig.absent_worker("receipts", RECEIPT_WORKER);
    rig.publish(private(&absent[0], "private")).unwrap();
    rig.connect(device(reader, reader), 100);
    for number in 0..1000 {
        send_to_room(&mut rig, &absent[number % 20 * 2..][..2], number..number + 1);
        rig.publish(private(reader, "text")).unwrap();
        rig.texts(reader);
    }
    rig.check();
    let copies: usize = absent.iter().map(|userid| rig.state().session(userid).unwrap().queued()).sum();
    assert!(copies >= 2 * 190, "{copies}");
}

#[test]
fn every_phone_keeps_its_private_message_while_the_oldest_of_the_room_are_dropped() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, SMALL);
    rig.absent_worker("push", PUSH_WORKER);
    let members = rig.absent_members(200);
    members.iter().for_each(|userid| _ = rig.publish(private(userid, "private")).unwrap());
    send_to_room(&mut rig, &members, 0..150);
    rig.check();
    let oldest = rig.state().oldest_queues(2).nth(1).unwrap();
    assert!(matches!(oldest.holder, QueueHolder::Group(_)), "{oldest:?}");

    let kept = rig.fetch(&members[199]).len() - 1;
    assert!((95..=102).contains(&kept), "{kept}");
    for userid in &members[..199] {
        let texts = rig.fetch(userid);
        assert_eq!(texts[0], "private");
        assert!(texts.ends_with(&numbers(151 - kept..150)), "{texts:?}");
    }
    let pushes = rig.resume_worker("push");
    assert_eq!(pushes.iter().filter(|text| text.starts_with("push private")).count(), 200);
}

#[test]
fn a_newer_private_message_outside_the_room_does_not_take_the_private_messages_of_its_members_along() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, SMALL);
    let users = rig.absent_members(201);
    users.iter().for_each(|userid| _ = rig.publish(private(userid, "private")).unwrap());
    let members = &users[..200];
    send_to_room(&mut rig, members, 0..300);
    rig.check();
    for userid in members {
        let texts = rig.fetch(userid);
        assert_eq!(texts[0], "private");
        assert!((100..300).contains(&texts.len()), "{}", texts.len());
    }
}

#[test]
fn outside_a_room_a_private_message_is_dropped_by_its_age() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, SMALL);
    let users = rig.absent_members(201);
    let (outsider, members) = users.split_first().unwrap();
    rig.publish(private(outsider, "older")).unwrap();
    send_to_room(&mut rig, members, 0..250);
    rig.publish(private(outsider, "newer")).unwrap();
    send_to_room(&mut rig, members, 250..300);
    rig.check();
    assert_eq!(rig.fetch(outsider), ["newer"]);
    let texts = rig.fetch(&members[0]);
    assert!((100..250).contains(&texts.len()) && texts.ends_with(&numbers(200..300)), "{texts:?}");
}

#[test]
fn an_active_room_does_not_keep_old_private_messages_at_the_cost_of_new_ones() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, Limits { store_messages: 1000, ..CHAT });
    let users = rig.absent_members(40);
    let (members, others) = users.split_at(20);
    members.iter().cycle().take(880).for_each(|userid| _ = rig.publish(private(userid, "old")).unwrap());
    for round in 0..15 {
        send_to_room(&mut rig, members, round..round + 1);
        others.iter().for_each(|userid| _ = rig.publish(private(userid, &round.to_string())).unwrap());
    }
    rig.check();
    for userid in others {
        assert_eq!(rig.fetch(userid), numbers(0..15));
    }
}

#[test]
fn the_events_of_a_list_may_wait_in_the_session_of_a_groups_member() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, CHAT);
    let members = rig.absent_members(30);
    let attach = Attach { window: 10.try_into().unwrap(), ..worker("backend") };
    rig.subscriber(attach, &["$share/routers/chatsync/+", "$events/offline/+"]);
    send_to_room(&mut rig, &members, 0..1);
    rig.check();
    assert_eq!(rig.texts("backend").len(), 30);
}

#[test]
fn messages_at_qos_0_do_not_keep_an_old_queue_in_a_full_store() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, Limits { store_messages: 200, ..CHAT });
    let members = rig.absent_members(41);
    rig.publish(private(&members[0], "oldest")).unwrap();
    members[1..].iter().cycle().take(198).for_each(|userid| _ = rig.publish(private(userid, "newer")).unwrap());
    rig.publish(Message { qos: Q0, ..private(&members[0], "presence") }).unwrap();
    members[39..].iter().for_each(|userid| _ = rig.publish(private(userid, "newest")).unwrap());
    assert_eq!(rig.fetch(&members[0]), [""; 0]);
}

#[test]
fn the_copies_of_a_list_count_against_the_backends_share_as_the_store_charges_them() {
    for is_named in [false, true] {
        let mut rig = site(LATEST_VERSION, Overflow::DropOldest, Limits { store_bytes: 100_000_000, ..CHAT });
        let members = rig.absent_members(500);
        if is_named {
            rig.durable_queue("archive", "chat.#");
        } else {
            rig.absent_worker("archive", "$share/archive/chat/#");
        }
        // Other messages crowd the store.
        for userid in &members[..160] {
            rig.offline(&userid[24..]);
            rig.publish(sized(&userid[24..], "picture", 500_000)).unwrap();
        }
        for text in numbers(0..51) {
            rig.publish_to_room(&members, room_message(&text, 2000)).unwrap();
        }
        assert_eq!(
            rig.state().backend_load(),
            Usage { memory: 51 * (50 + 499 * 16), ..Usage::new(51, 51 * (2000 + 499 * 48)) }
        );
        assert_eq!(rig.publish(private(&members[0], "private")), Ok(Reply::Published(2)));
        rig.check();
    }
}

#[test]
fn an_archive_of_lists_refuses_once_its_copies_take_the_backends_share() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, SMALL);
    rig.absent_worker("archive", "$share/archive/chat/#");
    let members = userids(200);
    let taken = (0..300).take_while(|_| rig.publish_to_room(&members, room_message("text", 448)).is_ok()).count();
    assert_eq!((taken, rig.last_refusal()), (150, Some(("archive/chat/#", "backend_full"))));
    rig.check();
}

#[test]
fn a_qos_0_list_reaches_the_connected_members_of_a_full_store() {
    let mut rig = site(LATEST_VERSION, Overflow::Refuse, Limits { store_messages: 40, ..CHAT });
    let members = rig.absent_members(40);
    members.iter().for_each(|userid| _ = rig.publish(private(userid, "old")).unwrap());
    rig.absent_worker("archive", "$share/archive/chat/#");
    let typing = || Message { qos: Q0, ..room_message("typing", 200) };
    assert_eq!(rig.publish_to_room(&members, typing()), Err(Refusal::StoreFull));

    rig.connect(device(&members[0], &members[0]), 100);
    assert!(rig.publish_to_room(&members, typing()).is_ok());
    assert_eq!(rig.publish_to_room(&members, room_message("text", 200)), Err(Refusal::StoreFull));
    // An AMQP publisher learns of a refusal, so the backend's group must not miss its message.
    let routing = Routing {
        address: Address::new(ExchangeName::Mqtt, "chat.{userid}.room"),
        may_enter_mqtt: true,
        body_bytes: 1,
    };
    let mut publication = Publication::new(typing());
    publication.from_amqp = Some(FromAmqp { routing, expiry_millis: None, priority: 0 });
    publication.users = listed(&[&members[0]]);
    assert_eq!(rig.publish_fully(publication), Err(Refusal::StoreFull));

    rig.check();
    assert_eq!([rig.discarded(&members[1], "store_full"), rig.discarded("archive/chat/#", "store_full")], [1, 40]);
    assert_eq!(rig.texts(&members[0]), ["old", "typing"]);
    assert_eq!(rig.fetch(&members[1]), ["old"]);
}

#[test]
fn the_upgrade_to_version_7_drops_nothing_from_a_full_store() {
    for overflow in [Overflow::Refuse, Overflow::DropOldest] {
        let mut rig = site(6, overflow, Limits { store_bytes: 500_000, ..CHAT });
        rig.absent_worker("push", PUSH_WORKER);
        rig.subscriber(worker("receipts"), &[RECEIPT_WORKER]);
        let members = rig.absent_members(50);
        members.iter().for_each(|userid| _ = rig.publish(private(userid, "private")).unwrap());
        numbers(0..150).iter().for_each(|text| _ = rig.publish_to_room(&members, room_message(text, 200)));
        let contents = |rig: &Rig| {
            let queued: Vec<_> = rig.state().sessions().map(Session::queued).collect();
            (rig.state().charged(), queued, rig.state().queued_in_groups(), rig.discards.clone())
        };
        let before = contents(&rig);
        assert!(before.0.bytes > 495_000, "{:?}", before.0);
        rig.version = 7;
        rig.commit(Vec::new());
        rig.advance(60_000);
        rig.check();
        assert_eq!((rig.state().version(), contents(&rig)), (7, before));
    }
}
