//! Scripted logs that cross the limits of work queues, of idempotency keys and of epochs. They need version 8.

use std::num::NonZeroU16;

use ciqadamq_core::{FailedAction, FailedState, FailureReason, WorkSettings, WorkStatus};
use ciqadamq_session_state::{
    Ack, Change, EPOCH_TOPIC, GroupChange, GroupDeclaration, Idempotency, IdempotencyKey, Message, Millis, Nack,
    Operation, Publication, Request, SessionEpoch, SubscriptionKey,
};

use crate::history::History;
use crate::script::{BACKEND, message, names};

const FILTER: &str = "in/#";
const WAIT_MAX: Millis = 30_000;

/// A group has more messages than one change adopts, and than one item of a backup holds. A member holds some of them.
pub fn long_adoption(log: &mut History) {
    const BATCH: usize = 2000;
    log.join_as_worker(BACKEND, 5);
    log.publish_times(BATCH + 10, &message("in/a", 10));
    log.declare_work(|_| {});
    for is_complete in [false, true] {
        log.adopt(usize::MAX);
        log.commit();
        assert_eq!(log.state.adoptions().next().is_none(), is_complete);
    }
    log.acknowledge_held(BACKEND);
}

/// A member's window grows to the usual limit, and then to that of a fast member.
pub fn growing_window(log: &mut History) {
    log.declare_work(|settings| settings.is_ordered = false);
    log.join_as_worker(BACKEND, 1000);
    log.publish_times(1100, &message("in/a", 10));
    log.commit();
    (0..14).for_each(|_| log.acknowledge_held(BACKEND));
    assert_eq!(log.held_positions(BACKEND).len(), 32);
    log.now += 100;
    (0..4).for_each(|_| log.acknowledge_held(BACKEND));
    assert_eq!(log.held_positions(BACKEND).len(), 256);
}

/// More waits end, and more messages expire, than one entry has budget for. The failing messages are parked in between.
pub fn many_failing_lanes(log: &mut History) {
    const LANES: usize = 40;
    log.declare_work(|settings| {
        settings.fixed_window = NonZeroU16::new(LANES as u16);
        settings.park_after_secs = 1;
    });
    log.join_as_worker(BACKEND, 1000);
    for topic in names("in/", LANES) {
        log.publish_times(1, &message(&topic, 10));
        log.publish_times(1, &Message { expiry_secs: 5, ..message(&topic, 10) });
    }
    log.change_settings(|policy| policy.work_per_entry = 5);
    log.fail_held(BACKEND);
    assert_eq!(log.work_status().failing, LANES);
    assert!(log.wait(1000) > 1, "one entry has ended all waits");
    for _ in 0..2 {
        assert_eq!(log.held_positions(BACKEND).len(), LANES / 2);
        log.now += 5000;
        log.fail_held(BACKEND);
        log.wait(0);
    }
    assert_eq!(log.work_status().parked, LANES);

    log.handle_failed(group(), FailedState::Parked, FailedAction::Retry);
    log.commit();
    log.fail_held(BACKEND);
    log.handle_failed(group(), FailedState::Failing, FailedAction::Delete);
    log.commit();
    log.acknowledge_held(BACKEND);
    assert_eq!(log.state.queued_in_groups(), LANES / 2);
}

/// A lane's wait grows to its limit after failure codes, and to the longer one after returns. The member then hangs.
pub fn longest_waits(log: &mut History) {
    const WAIT_AFTER_RETURN_MAX: Millis = 15 * 60_000;
    const ACK_WAIT: Millis = 60_000;
    const LATENESS_MAX: Millis = 5000;
    log.declare_work(|settings| settings.park_after_secs = u32::MAX);
    log.join_as_worker(BACKEND, 10);
    log.publish_times(2, &message("in/a", 10));
    log.commit();
    for _ in 0..7 {
        log.fail_held(BACKEND);
        log.wait(WAIT_MAX);
        assert_eq!(log.held_positions(BACKEND).len(), 1);
    }
    // Since version 9, the failure codes do not lengthen the wait after a return.
    let shorter_waits = if log.version >= 9 { 4 } else { 0 };
    for _ in 0..shorter_waits {
        log.log_out(BACKEND);
        log.commit();
        log.join_as_worker(BACKEND, 10);
        log.wait(WAIT_AFTER_RETURN_MAX);
    }
    for _ in 0..3 {
        log.log_out(BACKEND);
        log.commit();
        log.join_as_worker(BACKEND, 10);
        log.wait(WAIT_MAX);
        assert_eq!(log.held_positions(BACKEND).len(), 0);
        log.wait(WAIT_AFTER_RETURN_MAX - WAIT_MAX);
        assert_eq!(log.held_positions(BACKEND).len(), 1);
    }
    log.acknowledge_held(BACKEND);

    log.wait(ACK_WAIT + LATENESS_MAX + 1);
    assert!(log.session_of(BACKEND).connection().is_some(), "a pause of the log has counted against the member");
    log.wait(ACK_WAIT + LATENESS_MAX);
    assert!(log.session_of(BACKEND).connection().is_none());
}

/// The keys fill more than a page, and displace each other. A lower limit and their age then remove them within the budget.
pub fn many_keys(log: &mut History) {
    const LIMIT: usize = 1100;
    const LIFETIME: Millis = 24 * 3_600_000;
    log.changes.push(Change::ConfigureKeys(LIMIT as u32));
    log.change_settings(|policy| policy.work_per_entry = 200);
    log.publish_with_keys("old", LIMIT + 10);
    assert_eq!(log.state.idempotency_key_count(), LIMIT);
    log.changes.push(Change::ConfigureKeys(50));
    assert!(log.wait(0) > 1, "one entry has removed the keys");
    log.wait(LIFETIME - 1000);
    assert_eq!(log.state.idempotency_key_count(), 50);
    log.wait(1000);
    assert_eq!(log.state.idempotency_key_count(), 0);

    // The backup at the end of the log divides these.
    log.changes.push(Change::ConfigureKeys(LIMIT as u32));
    log.publish_with_keys("new", LIMIT);
}

/// An overflow of a queue or of a stream changes an epoch. A message's own expiry does not.
pub fn gaps(log: &mut History) {
    const DEVICES: [(&str, &str); 4] = [("queue", "u/a"), ("first", "f/1"), ("second", "f/1"), ("expiry", "u/b")];
    let client_ids = DEVICES.map(|(client_id, _)| client_id);
    log.limits.queue_messages = 3;
    log.change_settings(|policy| policy.stream_subscribers = 2);
    log.log_in(&client_ids, 10);
    for (client_id, filter) in DEVICES {
        log.add_subscription(client_id, filter, None);
        log.add_subscription(client_id, EPOCH_TOPIC, None);
        log.log_out(client_id);
    }
    log.commit();
    let before = client_ids.map(|client_id| log.epoch_of(client_id));
    log.publish_times(5, &message("u/a", 10));
    log.publish_times(5, &message("f/1", 10));
    log.publish_times(1, &Message { expiry_secs: 1, ..message("u/b", 10) });
    log.commit();
    log.wait(60_000);
    log.log_in(&client_ids, 10);
    assert_eq!(client_ids.map(|client_id| before.contains(&log.epoch_of(client_id))), [false, false, false, true]);
}

pub fn group() -> SubscriptionKey {
    SubscriptionKey { filter: FILTER.into(), share: Some("g".into()) }
}

/// Each of these steps commits.
impl History {
    pub fn declare_work(&mut self, change: impl FnOnce(&mut WorkSettings)) {
        let mut settings = WorkSettings::default();
        change(&mut settings);
        let declaration = GroupChange::DeclareWork(GroupDeclaration::default(), Some(settings));
        self.operate(Operation::ChangeGroup(group(), Box::new(declaration)));
        self.commit();
    }

    pub fn join_as_worker(&mut self, worker: &str, window: u16) {
        self.log_in(&[worker], window);
        self.add_subscription(worker, FILTER, Some("g"));
        self.commit();
    }

    pub fn acknowledge_held(&mut self, worker: &str) {
        let acks = self.held_positions(worker).into_iter().map(|at| (at, Ack::Settled)).collect();
        self.ask(worker, Request::Acknowledge(acks));
        self.commit();
    }

    pub fn fail_held(&mut self, worker: &str) {
        let failure = Nack::Fail(FailureReason::FailureCode(0x80));
        let nacks = self.held_positions(worker).into_iter().map(|at| (at, failure)).collect();
        self.operate(Operation::Nack(self.handle_of(worker), nacks));
        self.commit();
    }

    fn publish_with_keys(&mut self, prefix: &str, count: usize) {
        for key in names(prefix, count) {
            let idempotency = Idempotency { key: IdempotencyKey::new([key.as_str()]), has_clean_subscribers: false };
            let publication = Publication::new(message("u/a", 10));
            self.operate(Operation::PublishOnce(None, Box::new((publication, idempotency, false))));
        }
        self.commit();
    }
}

impl History {
    pub fn held_positions(&self, worker: &str) -> Vec<u64> {
        self.session_of(worker).in_flight().map(|(packet_id, _)| u64::from(packet_id.get()) - 1).collect()
    }

    pub fn work_status(&self) -> WorkStatus {
        self.state.work_status(&group()).expect("the script has declared the work queue")
    }

    fn epoch_of(&self, client_id: &str) -> SessionEpoch {
        self.state.session_epoch(self.session_of(client_id)).expect("the session has subscribed to its epoch")
    }
}
