//! The events under `$events/dropped`, which report lost messages.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, chat_policy, device, worker};
use crate::values::*;

const NONE: [&str; 0] = [];

fn watched(stream_subscribers: u32, limits: Limits) -> Rig {
    let mut rig = Rig::with_version(LATEST_VERSION, chat_policy(Overflow::DropOldest, stream_subscribers), limits);
    rig.subscriber(worker("backend"), &["$share/g/$events/dropped/+"]);
    rig.offline("phone");
    rig
}

#[test]
fn the_first_loss_is_reported_once_until_the_next_login() {
    for stream_subscribers in [1, 256] {
        let mut rig = watched(stream_subscribers, Limits { queue_messages: 2, ..ROOMY });
        rig.publish_numbers("phone", Q0, 0..5);
        rig.publish_numbers("phone", Q1, 0..2);
        assert_eq!(rig.texts("backend"), NONE);
        for _ in 0..2 {
            rig.publish_numbers("phone", Q1, 0..5);
            assert_eq!(rig.texts("backend"), ["phone lost: queue_full"], "{stream_subscribers}");
            rig.fetch("phone");
            assert_eq!(rig.texts("backend"), NONE);
        }
    }
}

#[test]
fn expiry_is_reported_for_those_who_had_not_read_the_message() {
    for stream_subscribers in [1, 256] {
        let mut rig = watched(stream_subscribers, ROOMY);
        rig.offline("quick");
        rig.publish(Message { expiry_secs: 5, ..message("fanout/x", Q1, "news") }).unwrap();
        rig.fetch("quick");
        rig.offline("late");
        rig.advance(6000);
        assert_eq!(rig.texts("backend"), ["phone lost: expired"], "{stream_subscribers}");
    }
}

#[test]
fn a_connected_reader_that_falls_behind_its_stream_is_reported() {
    let mut rig = watched(1, Limits { queue_messages: 2, ..LIMITS });
    rig.connect(Attach { window: 1.try_into().unwrap(), ..device("phone", "phone") }, 1);
    rig.publish_numbers("phone", Q1, 0..6);
    assert_eq!(rig.texts("backend"), ["phone lost: queue_full"]);
}

#[test]
fn the_expiry_of_a_session_is_reported_if_it_had_messages() {
    let mut rig = watched(256, ROOMY);
    for name in ["empty", "full"] {
        rig.subscriber(Attach { expiry_secs: 5, ..device(name, name) }, &[name]);
        rig.disconnect(name);
    }
    rig.publish_numbers("full", Q1, 0..1);
    rig.advance(6000);
    assert_eq!(rig.texts("backend"), ["full lost: session_expired"]);
}

#[test]
fn reports_wait_for_room_and_drop_nothing() {
    let mut rig = watched(1, Limits { store_messages: 40, ..ROOMY });
    rig.disconnect("backend");
    (0..99).for_each(|number| rig.offline(&format!("phone{number}")));
    rig.publish(message("phone", Q1, "kept")).unwrap();
    rig.publish(Message { expiry_secs: 5, ..message("fanout/x", Q1, "news") }).unwrap();
    rig.advance(6000);
    assert_eq!((rig.state().usage().messages, rig.state().has_work()), (44, false));
    rig.connect(worker("backend"), 100);
    assert_eq!((rig.texts("backend").len(), rig.fetch("phone")), (100, vec!["kept".to_owned()]));
}

#[test]
fn a_connection_reports_what_its_driver_drops() {
    let mut rig = watched(256, ROOMY);
    rig.connect(Attach { owner: owner("ann", 1), ..clean("browser") }, 1);
    for _ in 0..2 {
        rig.node.report_loss(&rig.store.state, rig.connections["browser"], LossReason::TooLarge);
    }
    assert_eq!(rig.texts("backend"), ["browser lost: too_large"]);
}
