//! Dead letters for the MQTT exchange.

use ciqadamq_core::QueueRequest;
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::amqp::{careful, dead_letter_to, held, routing_key, ttl};
use crate::rig::chat::{CHAT, rig};
use crate::values::*;

impl Rig {
    pub fn next_referral(&self) -> Option<Referral> {
        self.state().referrals(ShareId(0)).next()
    }

    pub fn resolve(&mut self, resolution: Resolution) {
        let ticket = self.next_referral().unwrap().ticket;
        for reply in [Reply::Done, Reply::Duplicate] {
            assert_eq!(self.operate(Operation::Resolve(ticket, Box::new(resolution.clone()))), Ok(reply));
        }
    }
}

fn allowed(text: &str) -> Resolution {
    Resolution::Allowed(Some(Box::new(message("phone", Q1, text))))
}

#[test]
fn a_letter_outlives_its_queue_and_a_restore_and_is_published_once() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.offline("phone");
    rig.link("amq.fanout", "amq.topic", "");
    rig.queue("beside", &[], &[("amq.fanout", "")]);
    rig.queue("behind", &[], &[("amq.topic", "phone")]);
    rig.users_queue("eve", "source", &[ttl(0), dead_letter_to("amq.fanout"), routing_key("phone")], &[]);
    ["yes", "no"].iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.ask("source", QueueRequest::Delete { if_unused: false, if_empty: false }).unwrap();
    for mut rig in [rig.restored_with(|rig| assert_eq!(rig.next_referral(), None)), rig] {
        let referral = rig.next_referral().unwrap();
        assert_eq!((referral.creator, referral.key), (Creator::User("eve".into()), Some("phone".into())));
        rig.resolve(allowed("yes"));
        rig.resolve(Resolution::Forbidden);
        assert_eq!([rig.direct.clone(), rig.fetch("phone"), rig.drain("behind")], [["yes"]; 3]);
        assert_eq!(rig.drain("beside"), ["yes", "no"]);
        assert_eq!((rig.discarded("source", "forbidden"), rig.state().usage().messages), (1, 0));
    }
}

#[test]
fn at_least_once_waits_for_the_right_and_for_a_subscriber() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.queue("source", &careful("amq.topic", routing_key("phone")), &[]);
    rig.send("", "source", "job").unwrap();
    for resolution in [Resolution::Forbidden, Resolution::Allowed(None)] {
        rig.resolve(resolution);
        assert_eq!(held(&rig), 1);
        rig.advance(1000);
    }
    rig.resolve(allowed("job"));
    assert_eq!((held(&rig), rig.direct), (0, vec!["job".to_owned()]));
}

#[test]
fn unreadable_letters_are_neither_held_nor_referred() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.users_queue("eve", "source", &careful("amq.topic", routing_key("phone")), &[]);
    ["held", "referred"].iter().for_each(|text| _ = rig.send("", "source", text).unwrap());
    rig.resolve(Resolution::Forbidden);
    rig.commit(vec![Change::DropUnreadable(rig.state().payloads().collect())]);
    assert_eq!((held(&rig), rig.next_referral(), rig.state().usage().messages), (0, None, 0));
}

#[test]
fn queues_that_feed_each_other_through_the_mqtt_exchange_pass_a_message_on_once_each() {
    let mut rig = rig(Overflow::Refuse, CHAT);
    rig.checks_entries = false;
    for number in 0..12 {
        rig.queue(&format!("q{number}"), &[ttl(0), dead_letter_to("amq.topic")], &[("amq.topic", "phone")]);
    }
    rig.offline("phone");
    rig.publish(message("phone", Q1, "text")).unwrap();
    // The queues' deadlines stay due while many letters wait for the driver, so the state does not settle in between.
    while let Some(referral) = rig.next_referral() {
        let allowed = Resolution::Allowed(Some(Box::new(message("phone", Q1, "text"))));
        rig.node.submit_operation(Operation::Resolve(referral.ticket, Box::new(allowed))).unwrap();
        rig.step();
    }
    rig.reply().unwrap();
    rig.check();
    assert_eq!(rig.fetch("phone").len(), 13);
}
