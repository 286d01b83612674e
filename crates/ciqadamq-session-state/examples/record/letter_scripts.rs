//! Scripted logs for the rules of dead letters and policies that a random log seldom reaches. They need version 6.

use ciqadamq_core::{PolicyName, PolicyScope, PolicyValue, QueueDeclaration, QueuePolicy, QueueRequest, QueueSettings};
use ciqadamq_session_state::{
    DiscardCause, Limits, Millis, Operation, Overflow, Record, Referral, Resolution, ShareId,
};

use crate::history::{History, UNLIMITED};
use crate::queue_scripts::{binding, dead_lettering};
use crate::script::{BACKEND, message, names};

const TOPIC: &str = "amq.topic";

/// Queues feed each other through the MQTT exchange. A subscriber gets the message, and one letter from each queue.
pub fn loop_through_mqtt(log: &mut History) {
    const QUEUES: usize = 3;
    log.log_in(&[BACKEND], 10);
    log.add_offline(&["phone"], "phone", None);
    for name in names("q", QUEUES) {
        log.declare(&name, dead_lettering(TOPIC, None, |settings| settings.message_ttl_millis = Some(0)));
        log.ask_queue(&name, QueueRequest::bind(binding(TOPIC, "phone")));
    }
    log.publish_times(1, &message("phone", 10));
    log.commit();
    log.allow_referrals("phone");
    assert_eq!(log.session_of("phone").queued(), 1 + QUEUES);
}

/// An `at-least-once` letter waits until one of the backend's groups has room.
pub fn letter_for_a_full_group(log: &mut History) {
    log.log_in(&[BACKEND], 10);
    log.change_settings(|policy| policy.overflow = Overflow::DropOldest);
    log.declare("source", careful(TOPIC, Some("in")));
    log.send_times(1, "source");
    log.add_subscription(BACKEND, "in", Some("g"));
    log.log_out(BACKEND);
    log.limits = Limits { queue_messages: 10, store_messages: 100, ..UNLIMITED };
    log.publish_times(100, &message("in", 10));
    log.commit();
    log.allow_referrals("in");
    assert_eq!(log.status("source").held, 1);

    log.limits = UNLIMITED;
    log.expire_once(1000);
    log.allow_referrals("in");
    assert_eq!(log.status("source").held, 0);
}

/// A purge takes the letters of an `at-least-once` queue that still wait for the driver.
pub fn purge_of_waiting_letters(log: &mut History) {
    const LETTERS: usize = 10;
    log.log_in(&[BACKEND], 10);
    log.add_offline(&["phone"], "phone", None);
    log.declare("source", careful(TOPIC, Some("phone")));
    log.send_times(LETTERS, "source");
    log.commit();
    log.expire_once(0);
    assert_eq!(log.state.referrals(ShareId(0)).count(), LETTERS);

    log.ask_queue("source", QueueRequest::Purge);
    log.commit();
    assert_eq!(log.discarded(DiscardCause::Purged), LETTERS as u64);
    log.allow_referrals("phone");
    assert_eq!(log.session_of("phone").queued(), 0);
}

/// A backup has dead letters that wait for the work budget, and their queue has further expired messages.
pub fn restore_of_waiting_letters(log: &mut History) {
    const LETTERS: u64 = 60;
    let mut source = History::scripted(log.version);
    source.log_in(&[BACKEND], 10);
    source.change_settings(|policy| policy.work_per_entry = 20);
    let durable = QueueSettings { is_durable: true, ..QueueSettings::default() };
    source.declare("parked", QueueDeclaration::new(durable, None));
    let expiring = dead_lettering("", Some("parked"), |settings| {
        settings.is_durable = true;
        settings.message_ttl_millis = Some(1000);
    });
    source.declare("source", expiring);
    source.send_times(LETTERS as usize, "source");
    source.commit();
    source.expire_once(1000);
    assert!((1..LETTERS).contains(&source.status("parked").ready));

    log.restore(source, log.version);
    log.wait(1000);
    assert_eq!(log.status("parked").ready, LETTERS - log.damaged);
}

/// Requeued messages make a queue longer than its limit. The end of its policy then shortens it over several entries.
pub fn shortened_queue(log: &mut History) {
    const LENGTH: u64 = 20;
    let name = PolicyName { is_operator: false, name: "rejecting".into() };
    let definition = [("overflow".into(), PolicyValue::Text("reject-publish".into()))].into();
    let policy = QueuePolicy { pattern: "^q".into(), scope: PolicyScope::Queues, priority: 0, definition };
    let settings = QueueSettings { messages_max: Some(LENGTH), ..QueueSettings::default() };
    log.log_in(&[BACKEND], 100);
    log.operate(Operation::SetPolicy(name.clone(), Some(Box::new(policy))));
    log.declare("q", QueueDeclaration::new(settings, None));
    log.send_times(LENGTH as usize, "q");
    (0..LENGTH).for_each(|_| log.ask_queue("q", QueueRequest::Get));
    log.send_times(LENGTH as usize, "q");
    log.log_out(BACKEND);
    log.change_settings(|policy| policy.work_per_entry = 5);
    assert_eq!(log.status("q").ready, 2 * LENGTH);

    log.operate(Operation::SetPolicy(name, None));
    assert!(log.wait(0) > 1, "one entry has shortened the queue");
    let queue = log.status("q");
    assert_eq!((queue.ready, queue.settings.messages_max), (LENGTH, Some(LENGTH)));
}

impl History {
    /// Lets time pass, and commits only one entry for the due work.
    fn expire_once(&mut self, millis: Millis) {
        self.now += millis;
        self.changes.push(Record::Expire(500).into());
        self.commit();
    }

    /// Allows each referred letter into the MQTT exchange with this topic, until none is left.
    fn allow_referrals(&mut self, topic: &str) {
        const REFERRALS_MAX: usize = 100;
        for _ in 0..REFERRALS_MAX {
            self.expire_once(0);
            let Some(Referral { ticket, .. }) = self.state.referrals(ShareId(0)).next() else { return };
            let allowed = Resolution::Allowed(Some(Box::new(message(topic, 10))));
            self.operate(Operation::Resolve(ticket, Box::new(allowed)));
        }
        panic!("the referrals do not end");
    }
}

/// An `at-least-once` queue that gives up each message at once.
fn careful(exchange: &str, key: Option<&str>) -> QueueDeclaration {
    let mut declaration = dead_lettering(exchange, key, |settings| {
        settings.is_quorum = true;
        settings.rejects_publish = true;
        settings.message_ttl_millis = Some(0);
    });
    declaration.options.is_at_least_once = Some(true);
    declaration
}
