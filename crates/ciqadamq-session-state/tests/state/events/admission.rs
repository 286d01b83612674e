//! Push events and receipts are admitted and dropped together with their messages.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{CHAT, ROOMY, device, rig, worker};
use crate::values::*;

/// The push worker is down, and a hundred users are offline.
fn unpushed(overflow: Overflow, limits: Limits) -> Rig {
    let mut rig = rig(overflow, limits);
    rig.checks_entries = false;
    rig.absent_worker("pusher", "$share/g/$events/offline/+");
    (0..100).for_each(|number| rig.offline(&format!("phone{number}")));
    rig
}

fn text_to_someone(rig: &mut Rig, number: usize) -> bool {
    rig.publish(message(&format!("phone{}", number % 100), Q1, &number.to_string())).is_ok()
}

fn pushed_numbers(rig: &mut Rig) -> Vec<String> {
    rig.check();
    rig.resume_worker("pusher").iter().map(|event| event.split(' ').nth(1).unwrap().to_owned()).collect()
}

#[test]
fn a_full_store_drops_a_message_and_its_push_event_together() {
    let mut rig = unpushed(Overflow::DropOldest, Limits { store_messages: 1000, ..ROOMY });
    assert!((0..1005).all(|number| text_to_someone(&mut rig, number)));
    assert_eq!(rig.discarded("g/$events/offline/+", "message_dropped"), 5);
    assert_eq!(pushed_numbers(&mut rig), numbers(5..1005));
}

#[test]
fn every_accepted_message_has_its_push_event() {
    for limits in [Limits { store_messages: 2000, ..ROOMY }, Limits { store_bytes: 100_000, ..ROOMY }] {
        let mut rig = unpushed(Overflow::Refuse, limits);
        let accepted = (0..3000).take_while(|number| text_to_someone(&mut rig, *number)).count();
        assert!((1500..=2000).contains(&accepted), "{accepted}");
        assert_eq!(pushed_numbers(&mut rig), numbers(0..accepted));
    }
}

#[test]
fn events_of_delivered_messages_are_dropped_by_their_age() {
    let mut rig = unpushed(Overflow::DropOldest, Limits { store_messages: 200, ..ROOMY });
    assert!((0..100).all(|number| text_to_someone(&mut rig, number)));
    (0..100).for_each(|number| drop(rig.fetch(&format!("phone{number}"))));
    assert!((100..230).all(|number| text_to_someone(&mut rig, number)));
    assert_eq!(rig.fetch("phone0"), ["100", "200"]);
    assert_eq!(pushed_numbers(&mut rig), numbers(30..230));
}

#[test]
fn the_events_of_a_flooded_device_do_not_outlast_its_messages() {
    let mut rig = unpushed(Overflow::DropOldest, Limits { queue_messages: 3, store_messages: 100, ..ROOMY });
    assert!(text_to_someone(&mut rig, 1));
    rig.publish_numbers("phone0", Q1, 2..300);
    assert_eq!(pushed_numbers(&mut rig), ["1", "297", "298", "299"]);
}

#[test]
fn an_event_stays_while_another_device_has_its_message() {
    let mut rig = unpushed(Overflow::DropOldest, Limits { queue_messages: 2, ..ROOMY });
    rig.subscriber(device("tablet", "phone0"), &["phone0", "tablet"]);
    rig.disconnect("tablet");
    assert!(text_to_someone(&mut rig, 0));
    rig.publish_numbers("tablet", Q1, 1..3);
    assert_eq!(pushed_numbers(&mut rig), numbers(0..3));
}

fn photo(rig: &mut Rig) {
    let mut photo = sized("ann", "photo", 100_000);
    photo.attach_stub(b"stub");
    rig.publish(photo).unwrap();
}

#[test]
fn the_receipts_of_photos_displace_nothing() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_bytes: 2_000_000, ..ROOMY });
    rig.absent_worker("receipts", "$share/g/$events/delivered/ann");
    rig.offline("bob");
    rig.publish_numbers("bob", Q1, 0..10);
    rig.subscriber(device("ann", "ann"), &["ann"]);
    assert!(rig.state().wants_stubs());
    for _ in 0..50 {
        photo(&mut rig);
        assert_eq!(rig.texts("ann"), ["photo"]);
    }
    assert_eq!(rig.state().usage(), Usage::new(60, 10 * 10 + 50 * 4));
    assert_eq!(
        (rig.fetch("bob"), rig.resume_worker("receipts")),
        (numbers(0..10), vec!["ann got stub".to_owned(); 50])
    );
}

#[test]
fn a_stub_survives_a_restore_and_ends_with_its_message() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.absent_worker("receipts", "$share/g/$events/delivered/+");
    rig.offline("ann");
    photo(&mut rig);
    let mut restored = rig.restored();
    assert_eq!(restored.fetch("ann"), ["photo"]);
    assert_eq!(restored.resume_worker("receipts"), ["ann got stub"]);
    rig.advance(7_200_000);
    assert_eq!([rig.state().usage(), restored.state().usage()], [Usage::default(); 2]);
}

#[test]
fn a_session_that_has_lost_a_message_online_reports_again_offline() {
    let mut rig = rig(Overflow::Refuse, Limits { queue_messages: 2, ..LIMITS });
    rig.subscriber(worker("backend"), &["$share/g/$events/dropped/+"]);
    rig.subscriber(Attach { window: 1.try_into().unwrap(), ..device("phone", "ann") }, &["ann"]);
    rig.publish_numbers("ann", Q1, 0..4);
    assert_eq!(rig.texts("backend"), ["phone lost: queue_full"]);
    rig.disconnect("phone");
    assert_eq!(rig.texts("backend"), NONE);
    rig.publish_numbers("ann", Q1, 0..40);
    assert_eq!(rig.texts("backend"), ["phone lost: queue_full"]);
}

#[test]
fn a_backup_has_the_push_events_of_unacknowledged_messages() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.subscriber(worker("pusher"), &["$share/g/$events/offline/+"]);
    rig.subscriber(device("phone", "ann"), &["ann"]);
    rig.publish_numbers("ann", Q1, 0..5);
    assert_eq!(pushed_numbers(&mut rig.restored()), numbers(0..5));
}

#[test]
fn tabs_that_share_a_subscription_are_one_device() {
    for push_per_device in [false, true] {
        let mut rig = rig(Overflow::Refuse, ROOMY);
        rig.configure(|policy| policy.push_per_device = push_per_device);
        rig.subscriber(worker("backend"), &["$events/offline/+", "$events/delivered/+"]);
        ["tab1", "tab2"].iter().for_each(|name| rig.subscriber(device(name, "ann"), &["$share/tabs/ann"]));
        rig.disconnect("tab1");
        rig.publish(message("ann", Q1, "A")).unwrap();
        assert_eq!(rig.texts("tab2"), ["A"]);
        rig.publish(message("ann", Q1, "B")).unwrap();
        rig.disconnect("tab2");
        rig.publish(message("ann", Q1, "C")).unwrap();
        let to = if push_per_device { "tab1" } else { "ann" };
        let expected =
            ["tab2 got A".to_owned(), format!("push B to {to}: disconnected"), format!("push C to {to}: offline")];
        assert_eq!(rig.texts("backend"), expected);
    }
}

#[test]
fn a_group_of_several_users_does_not_count_as_a_device() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.subscriber(worker("backend"), &["$events/offline/+"]);
    for name in ["ann", "bob"] {
        rig.subscriber(device(name, name), &["$share/team/jobs"]);
        rig.disconnect(name);
    }
    rig.publish(message("jobs", Q1, "job")).unwrap();
    assert_eq!(rig.texts("backend"), NONE);
}

#[test]
fn a_logout_must_be_on_disk_first_only_if_its_event_has_a_subscriber() {
    for is_watched in [false, true] {
        let mut rig = rig(Overflow::Refuse, CHAT);
        if is_watched {
            rig.absent_worker("backend", "$share/g/$events/presence/+");
        }
        let user = rig.user("ann");
        rig.node.request(user, Request::End { publish_will: false }).unwrap();
        let changes = rig.node.poll_changes(&rig.store.state, 0, usize::MAX);
        assert_eq!((changes.is_empty(), rig.state().may_publish_events(&changes)), (false, is_watched));
    }
}
