//! The charges of memory are upper limits of what the allocator holds, and not far above it.

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{CHAT, device, worker};
use crate::rooms::allocator::memory_of;
use crate::rooms::{PUSH_WORKER, RECEIPT_WORKER, room_message, site, userids};
use crate::values::*;

/// The log's index takes 8 bytes for each record of its payload files, outside the state. Half of them may be garbage.
const LOG_INDEX_BYTES: u64 = 16;
const MEMBERS: usize = 100;
const MESSAGES: usize = 6400;

/// Adds items to a site in two steps, and compares what the second adds to the charges and to the allocator's memory. The
/// charges may be up to `factor_max` times too high.
#[track_caller]
fn check<T>(factor_max: f64, prepare: impl Fn(&mut Rig) -> T, add: impl Fn(&mut Rig, &T, usize), count: usize) {
    let measure = |count: usize| {
        let mut rig = site(LATEST_VERSION, Overflow::DropOldest, CHAT);
        let prepared = prepare(&mut rig);
        (0..count).for_each(|number| add(&mut rig, &prepared, number));
        let charged = rig.state().memory_use().total();
        let in_log = rig.state().payloads().count() as u64 * LOG_INDEX_BYTES;
        [charged, memory_of(rig.store.state) as u64 + in_log]
    };
    let [full, begun] = [count + count / 4, count / 4].map(measure);
    let [charged, taken] = [0, 1].map(|at| (full[at] - begun[at]) as f64 / count as f64);
    println!("{charged:.1} bytes are charged, and {taken:.1} are taken");
    assert!((taken..=factor_max * taken).contains(&charged), "{charged} bytes are charged for {taken}");
}

/// The sizes vary, and a queue's messages are minutes apart.
fn text(rig: &mut Rig, topic: String, number: usize) -> Message {
    rig.now += (number * 7919 % 10_000) as Millis;
    Message { topic: topic.into(), ..room_message("text", 200 + (number * 613 % 2000) as u32) }
}

fn send_private(rig: &mut Rig, members: &[String], number: usize) {
    let message = text(rig, format!("chat/{}/texts", members[number * 31 % members.len()]), number);
    rig.publish(message).unwrap();
}

fn send_to_room(rig: &mut Rig, members: &[String], number: usize) {
    let message = text(rig, "chat/{userid}/room".into(), number);
    rig.publish_to_room(members, message).unwrap();
}

fn declare(rig: &mut Rig, filter: &str, work: Option<WorkSettings>) {
    let change = GroupChange::DeclareWork(GroupDeclaration::default(), work);
    rig.operate(Operation::ChangeGroup(subscription(filter, Q1).key, Box::new(change))).unwrap();
}

fn check_private(factor_max: f64, prepare: impl Fn(&mut Rig)) {
    let prepare = |rig: &mut Rig| {
        prepare(rig);
        rig.absent_members(20)
    };
    check(factor_max, prepare, |rig, members, number| send_private(rig, members, number), MESSAGES);
}

fn check_rooms(prepare: impl Fn(&mut Rig)) {
    let prepare = |rig: &mut Rig| {
        prepare(rig);
        rig.absent_members(MEMBERS)
    };
    check(2.0, prepare, |rig, members, number| send_to_room(rig, members, number), MESSAGES / 10);
}

#[test]
fn a_private_text() {
    check_private(2.0, |_| {});
}

#[test]
fn a_private_text_with_its_pending_receipt_and_its_push_event() {
    check_private(2.0, |rig| rig.absent_worker("receipts", RECEIPT_WORKER));
    check_private(2.0, |rig| declare(rig, PUSH_WORKER, Some(WorkSettings::default())));
}

#[test]
fn a_room() {
    check_rooms(|_| {});
    check_rooms(|rig| rig.absent_worker("receipts", RECEIPT_WORKER));
}

#[test]
fn a_room_whose_events_wait_for_the_backend() {
    check_rooms(|rig| rig.absent_worker("push", PUSH_WORKER));
    check_rooms(|rig| declare(rig, PUSH_WORKER, Some(WorkSettings::default())));
}

#[test]
fn a_room_whose_connected_devices_acknowledge_nothing() {
    for window in [1, u16::MAX] {
        let prepare = |rig: &mut Rig| {
            rig.subscriber(worker("push"), &[PUSH_WORKER]);
            let members = rig.absent_members(MEMBERS);
            for userid in &members {
                let window = window.try_into().unwrap();
                rig.connect(Attach { window, window_bytes: u64::MAX, ..device(userid, userid) }, u16::MAX);
            }
            members
        };
        check(2.0, prepare, |rig, members, number| send_to_room(rig, members, number), MESSAGES / 16);
    }
}

#[test]
fn a_text_for_the_backend() {
    for (work, senders) in [(None, 100), (Some(WorkSettings::default()), 100), (Some(WorkSettings::default()), 2000)] {
        let prepare = |rig: &mut Rig| {
            declare(rig, "$share/app/chatsync/+", work);
            let users = userids(senders);
            users.iter().for_each(|userid| rig.connect(device(userid, userid), 1));
            users
        };
        let send = |rig: &mut Rig, users: &Vec<String>, number: usize| {
            let userid = &users[number % senders];
            let message = text(rig, format!("chatsync/{userid}"), number);
            rig.request(userid, Request::Publish(Box::new(message), None)).unwrap();
        };
        check(2.0, prepare, send, if senders > 100 { 1600 } else { MESSAGES });
    }
}

#[test]
fn a_message_in_a_workers_window() {
    let prepare = |rig: &mut Rig| {
        rig.connect(Attach { window: u16::MAX.try_into().unwrap(), window_bytes: u64::MAX, ..worker("w") }, u16::MAX);
        rig.request("w", Request::Subscribe(subscription("$share/app/chat/#", Q1))).unwrap();
        userids(10)
    };
    check(2.0, prepare, |rig, members, number| send_private(rig, members, number), MESSAGES / 4);
}

#[test]
fn a_session_with_its_subscriptions_and_a_message() {
    let add = |rig: &mut Rig, users: &Vec<String>, number: usize| {
        let (userid, client_id) = (&users[number / 3], &users[number]);
        rig.subscriber(device(client_id, userid), &[&format!("chat/{userid}/#"), "fanout/#"]);
        rig.disconnect(client_id);
        send_private(rig, std::slice::from_ref(userid), number);
    };
    check(2.0, |_| userids(3000), add, 2400);
}

#[test]
fn a_broadcast() {
    let prepare = |rig: &mut Rig| numbers(0..256).iter().for_each(|name| rig.offline(name));
    let add = |rig: &mut Rig, (): &(), number: usize| {
        let message = text(rig, "fanout/all/announcements".into(), number);
        rig.publish(message).unwrap();
    };
    check(3.0, prepare, add, 2000);
}

#[test]
fn a_retained_message_and_a_delayed_one() {
    let topic = |userid: &str, number: usize| format!("chat/{userid}/status/{number}");
    let retain = |rig: &mut Rig, users: &Vec<String>, number: usize| {
        let userid = &users[number];
        let retain = Retain::Set { expiry_secs: 86_400 * 30, owner: Some(owner(userid, 1)) };
        let message = Message { retain, ..text(rig, topic(userid, number), number) };
        rig.publish(message).unwrap();
    };
    check(2.0, |_| userids(2000), retain, 1600);

    let delay = |rig: &mut Rig, userid: &String, number: usize| {
        let message = text(rig, topic(userid, number), number);
        rig.node.delay(rig.connections[userid], message, 86_400, None).unwrap();
        rig.reply().unwrap();
    };
    let prepare = |rig: &mut Rig| {
        rig.configure(|policy| policy.delayed_per_user = 0);
        let userid = userids(1).remove(0);
        rig.connect(device(&userid, &userid), 1);
        userid
    };
    check(5.0, prepare, delay, 1600);
}

#[test]
fn an_amqp_queue_with_a_binding() {
    let add = |rig: &mut Rig, users: &Vec<String>, number: usize| {
        rig.durable_queue(&users[number], &format!("chat.{}.#", users[number]));
    };
    check(3.0, |_| userids(1000), add, 800);
}
