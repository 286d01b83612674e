//! The times of presence.

use super::*;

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
