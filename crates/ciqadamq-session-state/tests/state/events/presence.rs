//! Presence events and their times, and the push events of absent users.

use ciqadamq_session_state::*;

use crate::rig::chat::{ROOMY, device, rig, worker};
use crate::rig::{Rig, policy};
use crate::values::*;

fn watched(grace_secs: u32, filter: &str) -> Rig {
    let mut policy = policy(2, 100);
    policy.presence_grace_secs = grace_secs;
    policy.fanout_prefixes = vec!["fanout".into()];
    let mut rig = Rig::new(policy, LIMITS);
    rig.subscriber(Attach { owner: Owner::default(), ..persistent("backend") }, &[filter]);
    rig
}

#[test]
fn only_the_first_and_the_last_device_cause_an_event() {
    let mut rig = watched(0, "$events/presence/+");
    for client_id in ["phone", "tablet", "phone"] {
        rig.connect(expiring_device(client_id, "ann"), 100);
    }
    assert_eq!(rig.state().presence("ann").devices, 2);
    rig.disconnect("tablet");
    rig.connect(Attach { clean_start: true, ..expiring_device("phone", "ann") }, 100);
    rig.node.expect_successor(&rig.store.state, rig.connections["phone"]);
    rig.disconnect("phone");
    rig.connect(expiring_device("phone", "ann"), 100);
    assert_eq!(rig.texts("backend"), ["ann online"]);

    rig.crash();
    rig.connect(Attach { owner: Owner::default(), ..persistent("backend") }, 100);
    assert_eq!(rig.texts("backend"), ["ann offline"]);
    let presence = rig.state().presence("ann");
    assert_eq!((presence.online, presence.devices, presence.last_seen), (false, 0, Some(rig.now)));
    assert_eq!(rig.state().presence("unknown"), Presence::default());
}

#[test]
fn the_grace_period_hides_a_short_drop() {
    let mut rig = watched(10, "$events/#");
    for offline_millis in [9_000, 10_000] {
        rig.connect(expiring_device("phone", "ann"), 100);
        rig.disconnect("phone");
        assert!(rig.state().presence("ann").online);
        rig.advance(offline_millis);
    }
    assert_eq!(rig.texts("backend"), ["ann online", "ann offline"]);
    assert_eq!(rig.state().presence("ann").last_seen, Some(rig.now - 10_000));
    rig.advance(90 * 24 * 3_600_000);
    assert_eq!(rig.state().presence("ann").last_seen, None);
}

#[test]
fn a_push_event_comes_once_for_each_message_and_absent_user() {
    let mut rig = watched(0, "$share/push/$events/offline/+");
    for (client_id, userid) in [("a1", "ann"), ("a2", "ann"), ("b1", "bob"), ("b2", "bob")] {
        rig.subscriber(expiring_device(client_id, userid), &["room", "fanout/#", &format!("chat/{client_id}")]);
    }
    ["a1", "a2", "b1"].into_iter().for_each(|client_id| rig.disconnect(client_id));
    for (topic, qos) in [("room", Q1), ("chat/a1", Q2), ("chat/a1", Q0), ("chat/b1", Q1), ("fanout/all", Q1)] {
        rig.publish(message(topic, qos, topic)).unwrap();
    }
    assert_eq!(rig.texts("backend"), ["ann misses room", "ann misses chat/a1"]);
}

#[test]
fn a_message_is_refused_if_its_push_event_does_not_fit() {
    let mut rig = watched(0, "$events/offline/#");
    rig.subscriber(expiring_device("phone", "ann"), &["t"]);
    rig.disconnect("phone");
    rig.limits.store_messages = 1;
    assert_eq!(rig.publish(message("t", Q1, "refused")), Err(Refusal::StoreFull));
}

#[test]
fn without_a_subscriber_there_are_no_events() {
    let mut rig = watched(0, "#");
    rig.subscriber(expiring_device("phone", "ann"), &["t"]);
    rig.disconnect("phone");
    rig.publish(message("t", Q1, "hello")).unwrap();
    assert_eq!((rig.state().usage().messages, rig.direct.len()), (1, 0));
}

#[test]
fn the_times_of_a_users_presence_events_rise_strictly_within_one_millisecond() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.subscriber(worker("backend"), &["$events/presence/ann"]);
    let mut times = Vec::new();
    let mut commit = |rig: &mut Rig| {
        let changes = rig.node.poll_changes(&rig.store.state, 0, usize::MAX);
        let entry = VersionedEntry { version: 4, leader: rig.process, time: rig.now, limits: rig.limits, changes };
        let mut copy = rig.state().snapshot().into_state();
        let applied = copy.apply_encoded(copy.applied() + 1, GROUP, &entry.encode(GROUP).unwrap()).unwrap();
        for event in applied.effects.wills.iter().filter_map(|message| UserEvent::decode(&message.content.0)) {
            let UserEvent::Presence { online, at, .. } = event else { panic!("{event:?}") };
            times.push((online, at - rig.now));
        }
        rig.commit(entry.changes);
    };
    for _ in 0..3 {
        let id = rig.node.attach(Attach { owner: owner("ann", 1), ..clean("phone") }).unwrap();
        commit(&mut rig);
        rig.node.detach(id, Detach::default());
        commit(&mut rig);
    }
    assert_eq!(times, [(true, 0), (false, 1), (true, 2), (false, 3), (true, 4), (false, 5)]);
}

#[test]
fn last_seen_is_the_last_packet_of_any_device_until_it_is_forgotten() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    let began = rig.now;
    ["phone", "desktop"].iter().for_each(|name| rig.connect(device(name, "ann"), 1));
    for (name, idle_millis) in [("desktop", 3000), ("phone", 19_000)] {
        rig.advance(10_000);
        rig.node.note_idle(&rig.store.state, rig.connections[name], idle_millis);
        rig.disconnect(name);
    }
    assert_eq!(rig.state().presence("ann").last_seen, Some(began + 7000));
    rig.operate(Operation::ForgetPresence("ann".into())).unwrap();
    assert_eq!(rig.state().presence("ann"), Presence::default());
}
