//! A full queue of the backend refuses a message, unless it is abandoned and another one takes the message.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::REJECTING;
use crate::rig::chat::{ROOMY, device, rig, worker};
use crate::values::*;

const SMALL: Limits = Limits { queue_messages: 10, store_messages: 100, ..ROOMY };

/// The queue `forgotten` holds the backend's whole share of the store. A worker reads the same messages.
fn filled(overflow: Overflow, arguments: &[(&str, ciqadamq_core::QueueArgument<'_>)]) -> Rig {
    let mut rig = rig(overflow, SMALL);
    rig.queue("forgotten", arguments, &[("amq.topic", "in")]);
    rig.subscriber(worker("backend"), &["$share/g/in"]);
    while rig.publish(message("in", Q1, "old")).is_ok() {
        rig.texts("backend");
    }
    assert_eq!(rig.last_refusal(), Some(("forgotten", "backend_full")));
    rig
}

fn is_accepted(rig: &mut Rig) -> bool {
    rig.publish(message("in", Q1, "new")).is_ok()
}

#[test]
fn an_abandoned_queue_misses_the_messages_that_a_served_one_takes_and_keeps_its_own() {
    for overflow in [Overflow::Refuse, Overflow::DropOldest] {
        let mut rig = filled(overflow, &[]);
        let kept = rig.ready("forgotten");
        rig.advance(HOUR - 1);
        assert!(!is_accepted(&mut rig));
        rig.advance(1);
        for _ in 0..200 {
            assert!(is_accepted(&mut rig));
            assert_eq!(rig.texts("backend"), ["new"]);
        }
        assert_eq!((rig.ready("forgotten"), rig.discarded("forgotten", "abandoned")), (kept, 200));
    }
}

#[test]
fn an_abandoned_queue_refuses_a_message_that_no_other_queue_of_the_backend_takes() {
    let mut rig = filled(Overflow::DropOldest, &[]);
    rig.request("backend", Request::Unsubscribe(subscription("$share/g/in", Q1).key)).unwrap();
    rig.subscriber(device("phone", "ann"), &["in"]);
    rig.advance(HOUR);
    assert!(!is_accepted(&mut rig));
    assert_eq!(rig.texts("phone"), NONE);
}

#[test]
fn an_abandoned_queue_with_reject_publish_still_refuses() {
    let mut rig = filled(Overflow::DropOldest, &[REJECTING]);
    rig.advance(HOUR);
    assert!(!is_accepted(&mut rig));
}

#[test]
fn no_queue_is_abandoned_if_the_time_is_0() {
    let mut rig = filled(Overflow::DropOldest, &[]);
    let policy = BackendPolicy { abandoned_after_secs: 0 };
    rig.commit(vec![Change::ConfigureBackend(policy)]);
    rig.advance(HOUR + 1000);
    assert!(!is_accepted(&mut rig));
}

#[test]
fn a_poll_a_start_of_the_cluster_and_a_restore_postpone_the_abandonment() {
    let service = |rig: &Rig| rig.state().service(ShareId(rig.state().queue("polled").unwrap().id), rig.now).unwrap();
    let mut rig = rig(Overflow::Refuse, SMALL);
    rig.durable_queue("polled", "in");
    rig.advance(HOUR);
    assert_eq!((service(&rig), service(&rig.restored())), (Service::Abandoned, Service::Unserved));
    assert_eq!(rig.get("polled"), None);
    assert_eq!(service(&rig), Service::Unserved);
    rig.advance(HOUR);
    assert_eq!(service(&rig), Service::Abandoned);
    rig.crash();
    rig.offline("phone");
    assert_eq!(service(&rig), Service::Unserved);
}
