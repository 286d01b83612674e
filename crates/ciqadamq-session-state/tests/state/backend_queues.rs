//! The backend's queues drop nothing, and the sender who floods is refused first.

mod abandoned;
mod input_queues;
mod quotas;

use ciqadamq_core::{QueueArgument, QueueRequest};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{CHAT, POLICIES, ROOMY, chat_policy, rig, worker};
use crate::values::*;

#[test]
fn a_group_that_is_down_keeps_more_than_the_limits_of_a_queue() {
    const COUNT: usize = 100_000;
    let mut rig = rig(Overflow::DropOldest, CHAT);
    rig.checks_entries = false;
    rig.absent_worker("backend", "$share/g/chatsync/+");
    let users: Vec<_> = (0..20).map(|number| rig.user(&format!("user{number}"))).collect();
    for (number, user) in (0..COUNT).zip(users.iter().cycle()) {
        let message = sized("chatsync/user", &number.to_string(), 600);
        rig.node.request(*user, Request::Publish(Box::new(message), None)).unwrap();
    }
    rig.reply().unwrap();
    assert_eq!(rig.state().account("user7").input, Usage::new(5000, 3_000_000));
    assert_eq!(rig.resume_worker("backend"), numbers(0..COUNT));
    assert_eq!((rig.state().account("user7").input, rig.discards.len()), (Usage::default(), 0));
}

#[test]
fn a_flood_is_refused_at_its_sender_and_erases_nothing() {
    for overflow in POLICIES {
        let mut rig = rig(overflow, Limits { queue_messages: 3, queue_bytes: 0, ..CHAT });
        rig.limit_accounts(|policy| policy.input_messages = 20);
        rig.absent_worker("backend", "$share/g/chatsync/+");
        let text = |rig: &mut Rig, text: &str| rig.publish_as("ann", message("chatsync/ann", Q1, text)).unwrap();
        text(&mut rig, "first");
        let flood: Vec<_> = (0..30).map(|_| rig.publish_as("eve", message("chatsync/eve", Q1, "flood"))).collect();
        assert_eq!(flood.iter().position(Result::is_err), Some(20));
        assert_eq!((flood[29], rig.last_refusal()), (Err(Refusal::StoreFull), Some(("eve", "input_quota"))));
        text(&mut rig, "second");
        assert_eq!(&*rig.state().largest_accounts(1)[0].userid, "eve");
        let got = rig.resume_worker("backend");
        assert_eq!((got.len(), &*got[0], &*got[21]), (22, "first", "second"));
        assert!(rig.publish_as("eve", message("chatsync/eve", Q1, "again")).is_ok());
    }
}

#[test]
fn the_quota_also_stops_qos_0_and_delayed_messages_and_counts_bytes() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.limit_accounts(|policy| policy.input_bytes = 1000);
    rig.durable_queue("input", "chatsync.*");
    rig.publish_as("eve", sized("chatsync/eve", "large", 1000)).unwrap();
    rig.publish_as("eve", message("chatsync/eve", Q0, "typing")).unwrap();
    let unawaited = Message { publisher: "eve".into(), ..message("chatsync/eve", Q0, "typing") };
    rig.node.submit(Command::Publish(Box::new(unawaited))).unwrap();
    rig.reply().unwrap();
    assert_eq!((rig.ready("input"), rig.discarded("input", "input_quota")), (1, 2));
    rig.node.delay(rig.connections["eve"], message("chatsync/eve", Q1, "later"), 1, None).unwrap();
    assert_eq!(rig.reply(), Err(Refusal::StoreFull));
    // A message that is not for the backend still passes.
    rig.offline("phone");
    assert_eq!(rig.publish_as("eve", message("phone", Q1, "text")), Ok(Reply::Published(1)));
}

#[test]
fn the_wills_of_ended_sessions_stop_at_the_quota() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.limit_accounts(|policy| policy.input_messages = 2);
    rig.durable_queue("input", "chatsync.*");
    for _ in 0..5 {
        rig.connect(Attach { owner: owner("eve", 1), will: will("gone", 0), ..clean("tab") }, 1);
        rig.node.detach(rig.connections["tab"], Detach { publish_will: true, ..Detach::default() });
        rig.settle();
        let epoch = rig.state().due_will("tab").unwrap().epoch;
        let message = Some(Box::new(message("chatsync/eve", Q1, "gone")));
        rig.node.submit(Command::PublishWill { client_id: "tab".into(), epoch, message }).unwrap();
        rig.reply().unwrap();
    }
    assert_eq!((rig.ready("input"), rig.discarded("input", "input_quota")), (2, 3));
}

#[test]
fn a_delayed_message_counts_against_its_sender_and_not_the_next_user_of_its_client_id() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.durable_queue("input", "chatsync.*");
    let later = Message { publisher: "tab".into(), ..message("chatsync/eve", Q1, "later") };
    rig.connect(Attach { owner: owner("eve", 1), ..clean("tab") }, 1);
    rig.node.delay(rig.connections["tab"], later.clone(), 1, None).unwrap();
    rig.reply().unwrap();
    rig.disconnect("tab");
    rig.connect(Attach { owner: owner("ann", 1), ..clean("tab") }, 1);
    let (delayed, _) = rig.state().delayed_after(None).next().unwrap();
    rig.operate(Operation::PublishDelayed(delayed, Some(Box::new(later)))).unwrap();
    assert_eq!(["eve", "ann"].map(|user| rig.state().account(user).input.messages), [1, 0]);
}

#[test]
fn by_default_one_login_may_have_a_quarter_of_the_store() {
    // A small store has a floor: 10,000 messages, or 64 MiB.
    for (store_messages, store_bytes, size, quota) in
        [(48_000, 0, 1, 12_000), (20_000, 0, 1, 10_000), (0, 400 << 20, 1 << 20, 100), (0, 200 << 20, 1 << 20, 64)]
    {
        let mut rig = rig(Overflow::DropOldest, Limits { store_messages, store_bytes, ..ROOMY });
        rig.checks_entries = false;
        rig.absent_worker("backend", "$share/g/chatsync");
        let accepted = (0..15_000).take_while(|_| rig.publish_as("devices", sized("chatsync", "x", size)).is_ok());
        assert_eq!(accepted.count(), quota);
    }
}

#[test]
fn a_message_stops_counting_when_it_expires_or_is_purged() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.absent_worker("backend", "$share/g/chatsync");
    for expiry_secs in [100, 1, 100] {
        rig.publish_as("ann", Message { expiry_secs, ..message("chatsync", Q1, "x") }).unwrap();
    }
    rig.advance(1000);
    assert_eq!((rig.state().account("ann").input.messages, rig.discarded("g/chatsync", "expired")), (2, 1));
    rig.operate(Operation::PurgeGroup(subscription("$share/g/chatsync", Q1).key)).unwrap();
    assert_eq!((rig.state().account("ann").input.messages, rig.discarded("g/chatsync", "purged")), (0, 2));
}

#[test]
fn at_its_share_of_the_store_the_backend_refuses_under_either_policy() {
    for overflow in POLICIES {
        let mut rig = rig(overflow, Limits { queue_messages: 10, store_messages: 100, ..ROOMY });
        rig.absent_worker("backend", "$share/g/chatsync");
        rig.offline("phone");
        rig.publish_numbers("chatsync", Q1, 0..75);
        assert_eq!(rig.publish(message("chatsync", Q1, "refused")), Err(Refusal::StoreFull));
        assert_eq!(rig.last_refusal(), Some(("g/chatsync", "backend_full")));
        rig.publish_numbers("phone", Q1, 0..5);
        assert_eq!((rig.resume_worker("backend"), rig.fetch("phone")), (numbers(0..75), numbers(0..5)));
    }
}

#[test]
fn in_a_full_store_the_backend_displaces_devices_up_to_half_of_it() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 100, ..ROOMY });
    // Three queues hold each message, and it counts once.
    ["a", "b", "c"].iter().for_each(|name| rig.durable_queue(name, "chatsync"));
    (0..30).for_each(|number| rig.offline(&format!("phone{number}")));
    let text_to_each =
        |rig: &mut Rig| (0..30).for_each(|number| rig.publish_numbers(&format!("phone{number}"), Q1, 0..4));
    text_to_each(&mut rig);
    let accepted = (0..90).take_while(|number| rig.publish(message("chatsync", Q1, &number.to_string())).is_ok());
    assert_eq!(accepted.count(), 51);
    text_to_each(&mut rig);
    assert_eq!(rig.drain("a"), numbers(0..51));
}

#[test]
fn many_small_queues_of_the_backend_leave_the_devices_an_eighth() {
    let mut rig = rig(Overflow::DropOldest, Limits { store_messages: 160, ..ROOMY });
    (0..20).for_each(|number| rig.durable_queue(&format!("q{number}"), &format!("in{number}")));
    rig.offline("phone");
    rig.publish_numbers("phone", Q1, 0..5);
    let topics = (0..9).flat_map(|_| 0..20).map(|number| format!("in{number}"));
    assert_eq!(topics.filter(|topic| rig.publish(message(topic, Q1, "x")).is_ok()).count(), 140);
    assert_eq!(rig.fetch("phone"), numbers(0..5));
}

#[test]
fn a_slow_worker_loses_nothing_of_its_group() {
    for affinity in [None, Some(Affinity::Topic)] {
        let mut rig = rig(Overflow::DropOldest, Limits { queue_messages: 3, ..LIMITS });
        rig.configure(|policy| policy.affinity = affinity);
        // A user's message would make the session an input queue, which has no such limit.
        rig.connect(worker("publisher"), 1);
        rig.subscriber(Attach { window: 1.try_into().unwrap(), ..worker("backend") }, &["$share/g/in", "own"]);
        let share = rig.state().share(&subscription("$share/g/in", Q1).key).unwrap();
        let members = vec![(share, rig.state().session("backend").unwrap().handle().session)];
        for text in numbers(0..20) {
            rig.publish(Message { members: members.clone(), ..message("in", Q1, &text) }).unwrap();
        }
        rig.publish(message("own", Q1, "over the limit")).unwrap();
        assert_eq!((rig.texts("backend"), rig.discarded("backend", "queue_full")), (numbers(0..20), 1));
    }
}

#[test]
fn a_queue_drops_by_the_limit_of_its_declaration_and_leaves_a_trace() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("short", &[("x-max-length", QueueArgument::Number(2))], &[("amq.topic", "in")]);
    rig.publish_numbers("in", Q1, 0..5);
    rig.reject_next("short");
    rig.ask("short", QueueRequest::Delete { if_unused: false, if_empty: false }).unwrap();
    assert_eq!(["length_limit", "rejected", "ended"].map(|cause| rig.discarded("short", cause)), [3, 1, 1]);
}

#[test]
fn a_device_and_a_stream_leave_a_trace_too() {
    let limits = Limits { queue_messages: 2, ..ROOMY };
    let mut rig = Rig::with_version(5, chat_policy(Overflow::Refuse, 2), limits);
    ["ann", "bob"].iter().for_each(|name| rig.offline(name));
    rig.publish_numbers("ann", Q1, 0..5);
    rig.publish_numbers("fanout/x", Q1, 0..3);
    assert_eq!((rig.discarded("ann", "queue_full"), rig.discarded("fanout/#", "queue_full")), (3, 2));
}
