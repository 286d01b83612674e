//! The memory of what waits in a room, and its size in a snapshot. The estimate of `ciqadamq check-config` rests on these limits.

use ciqadamq_session_state::RaftGroupId;

use super::allocator::memory_of;
use super::*;
use crate::rig::amqp::dead_letter_to;
use crate::rig::chat::worker;

/// A user's copies cost the same in a room of any size. Its events cost most in one of over 64 members.
const MEMBERS: usize = 100;
const MESSAGES: usize = 640;

/// The most bytes in a snapshot for each message and member.
const STORED_BYTES_MAX: f64 = 26.0;

/// The bytes of memory that each message adds for each member. Also checks those in a snapshot.
fn bytes_for_each(prepare: impl Fn(&mut Rig) -> Vec<String>, finish: impl Fn(&mut Rig, &[String])) -> f64 {
    let [memory, stored] = sizes_for_each(prepare, finish);
    assert!(stored < STORED_BYTES_MAX);
    memory
}

/// The bytes that each message adds for each member: in memory, and in a snapshot.
fn sizes_for_each(prepare: impl Fn(&mut Rig) -> Vec<String>, finish: impl Fn(&mut Rig, &[String])) -> [f64; 2] {
    let measure = |messages: usize| {
        let mut rig = site(LATEST_VERSION, Overflow::DropOldest, CHAT);
        let members = prepare(&mut rig);
        for number in 0..messages as u32 {
            // The sizes vary, and the messages are up to an hour apart.
            rig.now += Millis::from(number * 7919 % 3600) * 1000;
            rig.publish_to_room(&members, room_message("text", 200 + number * 613 % 2000)).unwrap();
        }
        finish(&mut rig, &members);
        let stored = rig.state().encode(RaftGroupId(0)).unwrap().len() as f64;
        [memory_of(rig.store.state) as f64, stored]
    };
    let [full, empty] = [MESSAGES, 0].map(measure);
    let [memory, stored] = [0, 1].map(|at| (full[at] - empty[at]) / (MEMBERS * MESSAGES) as f64);
    println!("{memory:.1} bytes of memory, and {stored:.1} in a snapshot");
    [memory, stored]
}

fn with_absent_members(prepare: impl Fn(&mut Rig)) -> f64 {
    let prepare = |rig: &mut Rig| {
        prepare(rig);
        rig.absent_members(MEMBERS)
    };
    bytes_for_each(prepare, |_, _| {})
}

#[test]
fn a_waiting_copy_takes_under_14_bytes() {
    assert!(with_absent_members(|_| {}) < 14.0);
}

#[test]
fn a_waiting_copy_with_its_pending_receipt_takes_under_24_bytes() {
    assert!(with_absent_members(|rig| rig.subscriber(worker("receipts"), &[RECEIPT_WORKER])) < 24.0);
}

#[test]
fn a_push_event_takes_under_16_bytes() {
    let prepare = |rig: &mut Rig| {
        rig.absent_worker("push", PUSH_WORKER);
        userids(MEMBERS)
    };
    assert!(bytes_for_each(prepare, |rig, _| assert_eq!(rig.state().charged().bytes, charge(rig))) < 16.0);
}

#[test]
fn a_copy_in_an_archive_with_dead_lettering_takes_under_16_bytes() {
    let prepare = |rig: &mut Rig| {
        rig.queue("archive", &[dead_letter_to("amq.fanout")], &[("amq.topic", "chat.#")]);
        userids(MEMBERS)
    };
    assert!(bytes_for_each(prepare, |rig, _| assert_eq!(rig.state().charged().bytes, charge(rig))) < 16.0);
}

#[test]
fn a_waiting_receipt_takes_under_24_bytes() {
    let prepare = |rig: &mut Rig| {
        rig.absent_worker("receipts", RECEIPT_WORKER);
        rig.absent_members(MEMBERS)
    };
    let fetch = |rig: &mut Rig, members: &[String]| {
        members.iter().for_each(|userid| drop(rig.fetch(userid)));
        assert_eq!(rig.state().charged().bytes, charge(rig));
    };
    assert!(bytes_for_each(prepare, fetch) < 24.0);
}

/// A connected device that acknowledges nothing has a watch for each message, until `events.push_wait_secs` have passed.
#[test]
fn a_watched_copy_takes_under_180_bytes() {
    let prepare = |rig: &mut Rig| {
        rig.subscriber(worker("push"), &[PUSH_WORKER]);
        let members = rig.absent_members(MEMBERS);
        members
            .iter()
            .for_each(|userid| rig.connect(Attach { window: 1.try_into().unwrap(), ..device(userid, userid) }, 1));
        members
    };
    assert!(sizes_for_each(prepare, |_, _| {})[0] < 180.0);
}

/// The bytes of a store that holds each of its messages once for each member.
fn charge(rig: &Rig) -> u64 {
    let Usage { messages, bytes, .. } = rig.state().usage();
    bytes + messages * (MEMBERS as u64 - 1) * 48
}

#[test]
fn a_backup_unpacks_a_long_queue_of_events_in_small_parts_that_restore_in_order() {
    let mut rig = site(LATEST_VERSION, Overflow::DropOldest, CHAT);
    rig.absent_worker("push", PUSH_WORKER);
    rig.durable_queue("pushes", "$events.offline.*");
    let members = userids(MEMBERS);
    numbers(0..25).iter().for_each(|text| _ = rig.publish_to_room(&members, room_message(text, 200)).unwrap());
    let (items, extras) = rig.state().snapshot().into_state().into_packed_backup(rig.now);
    let of_items = items.iter().map(|mut item| item.deliveries_mut().len());
    let lens = of_items.chain(extras.iter().map(|mut extra| extra.deliveries_mut().len()));
    assert_eq!(lens.filter(|len| *len > 0).collect::<Vec<_>>(), [1000, 1000, 500, 1000, 1000, 500]);
    assert!(memory_of(extras) < 10_000);
    assert_eq!(rig.restored().resume_worker("push"), rig.resume_worker("push"));
}
