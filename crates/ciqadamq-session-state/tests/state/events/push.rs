//! Push events and delivery receipts.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device, worker};
use crate::values::*;

/// Ann has a phone and a desktop, both connected.
fn watched(stream_subscribers: u32, change: impl FnOnce(&mut DeliveryPolicy)) -> Rig {
    let mut rig = Rig::with_version(LATEST_VERSION, chat_policy(Overflow::Refuse, stream_subscribers), ROOMY);
    rig.configure(change);
    rig.subscriber(worker("backend"), &["$events/offline/+", "$events/delivered/+"]);
    ["phone", "desktop"].iter().for_each(|name| rig.subscriber(device(name, "ann"), &["ann", "fanout/#"]));
    rig
}

fn send(rig: &mut Rig, text: &str) {
    rig.publish(message("ann", Q1, text)).unwrap();
}

#[test]
fn the_end_of_the_last_connection_pushes_what_nobody_has_acknowledged() {
    for stream_subscribers in [1, 256] {
        let mut rig = watched(stream_subscribers, |_| {});
        send(&mut rig, "A");
        rig.texts("desktop");
        send(&mut rig, "B");
        rig.publish(message("fanout/x", Q1, "news")).unwrap();
        rig.disconnect("desktop");
        rig.advance(3_600_000);
        assert_eq!(rig.texts("backend"), ["desktop got A"]);
        rig.disconnect("phone");
        send(&mut rig, "C");
        assert_eq!(rig.texts("backend"), ["push B to ann: disconnected", "push C to ann: offline"]);
        // A second visit that acknowledges nothing causes no second event.
        rig.connect(device("phone", "ann"), 100);
        rig.disconnect("phone");
        for name in ["phone", "desktop"] {
            rig.connect(device(name, "ann"), 100);
            rig.texts(name);
        }
        assert_eq!(rig.texts("backend"), ["phone got B", "phone got C"]);
        assert_eq!(rig.state().usage().messages, 0);
    }
}

#[test]
fn an_unacknowledged_message_causes_one_push_event_across_a_takeover_and_a_crash() {
    let mut rig = watched(256, |policy| policy.push_wait_secs = 10);
    rig.disconnect("desktop");
    send(&mut rig, "A");
    rig.advance(5000);
    rig.connect(device("phone", "ann"), 100);
    send(&mut rig, "B");
    assert_eq!(rig.texts("backend"), NONE);
    rig.advance(5000);
    assert_eq!(rig.texts("backend"), ["push A to ann: timeout"]);
    rig.crash();
    rig.advance(60_000);
    rig.connect(worker("backend"), 100);
    assert_eq!(rig.texts("backend"), ["push B to ann: disconnected"]);
}

#[test]
fn a_connection_that_does_not_get_the_message_or_cannot_acknowledge_it_prevents_no_push_event() {
    let mut rig = watched(256, |_| {});
    rig.disconnect("phone");
    rig.request("desktop", Request::Subscribe(subscription("ann", Q0))).unwrap();
    rig.subscriber(Attach { owner: owner("ann", 1), ..clean("browser") }, &["ann"]);
    rig.subscriber(device("watch", "ann"), &["elsewhere"]);
    send(&mut rig, "A");
    rig.texts("desktop");
    assert_eq!(rig.texts("backend"), ["push A to ann: offline"]);
}

#[test]
fn each_device_can_have_its_own_events() {
    let mut rig = watched(256, |policy| {
        policy.push_per_device = true;
        policy.push_wait_secs = 10;
    });
    rig.subscriber(device("tablet", "ann"), &["ann"]);
    rig.disconnect("tablet");
    send(&mut rig, "A");
    rig.texts("desktop");
    rig.advance(10_000);
    assert_eq!(rig.texts("backend"), ["push A to tablet: offline", "desktop got A", "push A to phone: timeout"]);
}

#[test]
fn a_discarded_message_has_a_push_event_and_no_receipt() {
    let mut rig = watched(256, |_| {});
    rig.request("desktop", Request::End { publish_will: false }).unwrap();
    send(&mut rig, "A");
    let id = rig.connections["phone"];
    let Some(Outbound::Publish { packet_id, .. }) = rig.node.poll_send(&rig.store.state, id, true) else { panic!() };
    rig.node.declined(&rig.store.state, id, packet_id.unwrap(), Q1, Decline::Discard).unwrap();
    assert_eq!(rig.texts("backend"), ["push A to ann: offline"]);
}

#[test]
fn a_message_that_is_refused_before_it_is_sent_again_has_no_receipt() {
    let mut rig = watched(256, |_| {});
    rig.request("desktop", Request::End { publish_will: false }).unwrap();
    send(&mut rig, "A");
    let first = rig.connections["phone"];
    let Some(Outbound::Publish { packet_id, .. }) = rig.node.poll_send(&rig.store.state, first, true) else { panic!() };
    rig.connect(device("phone", "ann"), 100);
    let second = rig.connections["phone"];
    rig.node.declined(&rig.store.state, second, packet_id.unwrap(), Q1, Decline::Discard).unwrap();
    assert_eq!((rig.texts("backend"), rig.texts("phone").len()), (vec!["push A to ann: offline".to_string()], 0));
}

#[test]
fn a_revoked_login_causes_no_events() {
    let mut rig = watched(256, |_| {});
    send(&mut rig, "A");
    rig.request("desktop", Request::End { publish_will: false }).unwrap();
    rig.node.suspend(&rig.store.state, rig.connections["phone"]);
    rig.disconnect("phone");
    send(&mut rig, "B");
    assert_eq!(rig.texts("backend"), NONE);
    rig.operate(Operation::Suspend(rig.state().session("phone").unwrap().handle(), false)).unwrap();
    send(&mut rig, "C");
    assert_eq!(rig.texts("backend"), ["push C to ann: offline"]);
}

#[test]
fn an_event_stores_no_second_copy_and_survives_a_restore() {
    let mut rig = watched(256, |_| {});
    ["phone", "desktop", "backend"].iter().for_each(|name| rig.disconnect(name));
    rig.publish(sized("ann", "photo", 800_000)).unwrap();
    assert_eq!(rig.state().usage(), Usage::new(1, 800_000));
    let mut rig = rig.restored();
    rig.connect(device("phone", "ann"), 100);
    rig.texts("phone");
    rig.connect(worker("backend"), 100);
    assert_eq!(rig.texts("backend"), ["push photo to ann: offline", "phone got photo"]);
}

#[test]
fn a_push_event_expires_with_its_message() {
    let mut rig = watched(256, |_| {});
    rig.durable_queue("push", "$events.offline.*");
    ["phone", "desktop", "backend"].iter().for_each(|name| rig.disconnect(name));
    rig.publish(Message { expiry_secs: 30, ..message("ann", Q1, "call") }).unwrap();
    assert_eq!(rig.state().queue("push").unwrap().ready, 1);
    rig.advance(31_000);
    assert_eq!(rig.state().usage().messages, 0);
}
