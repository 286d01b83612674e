//! Scripted logs that cross the limits by which a work queue judges its members and its outages. They need version 9.

use std::num::NonZeroU16;

use ciqadamq_core::WorkSettings;
use ciqadamq_session_state::{
    Ack, FailingMember, GroupChange, GroupDeclaration, Message, Millis, Operation, Request, ShareId, SubscriptionKey,
};

use crate::history::History;
use crate::script::{BACKEND, message, names};
use crate::work_scripts::group;

const BROKEN: &str = "backend-broken";

/// A member fails while another works. It gets a trial after many messages, and then after a time.
pub fn broken_member(log: &mut History) {
    const REST_BESIDE_IDLE: Millis = 20_000;
    log.declare_work(|_| {});
    log.join_as_worker(BACKEND, 10);
    log.join_as_worker(BROKEN, 10);
    let mut trials = 0;
    for round in 0..60 {
        log.publish_in_lanes(&names(&format!("in/{round}/"), 5), u32::MAX);
        trials += usize::from(log.has_broken_member() && !log.held_positions(BROKEN).is_empty());
        log.fail_held(BROKEN);
        log.now += 1;
        log.acknowledge_held(BACKEND);
    }
    assert!((1..4).contains(&trials), "the broken member has had {trials} trials");

    log.wait(REST_BESIDE_IDLE);
    log.drain(BACKEND);
    log.publish_in_lanes(&names("in/late/", 2), u32::MAX);
    log.acknowledge_held(BROKEN);
    assert!(!log.has_broken_member());
}

/// More members crash than the queue remembers. Each has succeeded before, so none takes over another's record.
pub fn many_departed_members(log: &mut History) {
    const REMEMBERED: usize = 32;
    log.declare_work(|_| {});
    for worker in names(BACKEND, REMEMBERED + 2) {
        let lane = [format!("in/{worker}")];
        log.join_as_worker(&worker, 10);
        log.publish_in_lanes(&lane, u32::MAX);
        log.acknowledge_held(&worker);
        log.publish_in_lanes(&lane, u32::MAX);
        log.log_out(&worker);
        log.commit();
    }
    assert_eq!(log.failing_members().count(), REMEMBERED);
}

/// After repeated failures, each success ends the waits of further lanes, and lets the member hold another retry.
pub fn spreading_retries(log: &mut History) {
    const LANES: usize = 40;
    log.declare_work(|_| {});
    log.join_as_worker(BACKEND, 1000);
    log.publish_in_lanes(&names("in/", LANES), u32::MAX);
    (0..LANES).for_each(|_| log.fail_held(BACKEND));
    log.wait(1000);
    (0..LANES).for_each(|_| log.fail_held(BACKEND));
    while log.held_positions(BACKEND).is_empty() {
        log.wait(100);
    }
    let rounds = log.drain(BACKEND);
    assert!(rounds < LANES / 4, "the retries have needed {rounds} rounds");
    assert_eq!(log.state.queued_in_groups(), 0);
}

/// The times without a worker do not count toward parking, until there are more of them than the queue remembers.
pub fn many_silences(log: &mut History) {
    const REMEMBERED: usize = 16;
    const HOUR_SECS: u32 = 3600;
    log.declare_work(|settings| settings.park_after_secs = 6 * HOUR_SECS);
    log.change_settings(|policy| policy.message_expiry_secs = u32::MAX);
    log.join_as_worker(BACKEND, 10);
    log.publish_times(1, &message("in/a", 10));
    log.commit();
    log.fail_held(BACKEND);
    for _ in 0..=REMEMBERED {
        assert_eq!(log.work_status().parked, 0);
        log.log_out(BACKEND);
        log.commit();
        log.wait(Millis::from(2 * HOUR_SECS) * 1000);
        log.join_as_worker(BACKEND, 10);
        log.fail_held(BACKEND);
    }
    assert_eq!(log.work_status().parked, 1);
}

/// A member's time for a message of one queue starts when it has finished the older message of another.
pub fn member_of_two_queues(log: &mut History) {
    const STEP: Millis = 5000;
    let hurried = WorkSettings { ack_wait_secs: 10, ..WorkSettings::default() };
    let key = SubscriptionKey { filter: "other".into(), ..group() };
    let declaration = GroupChange::DeclareWork(GroupDeclaration::default(), Some(hurried));
    log.operate(Operation::ChangeGroup(key, Box::new(declaration)));
    log.declare_work(|_| {});
    log.join_as_worker(BACKEND, 10);
    log.add_subscription(BACKEND, "other", Some("g"));
    log.publish_in_lanes(&["in/a".into()], u32::MAX);
    log.publish_in_lanes(&["other".into()], u32::MAX);

    (0..7).for_each(|_| _ = log.wait(STEP));
    let older = log.held_positions(BACKEND)[0];
    log.ask(BACKEND, Request::Acknowledge(vec![(older, Ack::Settled)]));
    log.commit();
    for is_connected in [true, false] {
        log.wait(STEP);
        assert_eq!(log.session_of(BACKEND).connection().is_some(), is_connected);
    }
}

/// More lanes lose their failing messages than one success resumes. Lasting messages resume the others within the budget.
pub fn many_vacant_lanes(log: &mut History) {
    const LANES: usize = 80;
    const RESUMED_PER_SUCCESS: usize = 64;
    let lanes = names("in/", LANES);
    log.declare_work(|settings| settings.fixed_window = NonZeroU16::new(LANES as u16));
    log.join_as_worker(BACKEND, 1000);
    log.publish_in_lanes(&lanes, 1);
    log.change_settings(|policy| policy.work_per_entry = 5);
    log.now += 900;
    log.fail_held(BACKEND);
    assert!(log.wait(100) > 1, "one entry has expired all messages");
    assert_eq!(log.waiting_lanes(), LANES);

    log.publish_in_lanes(&["in/other".into()], u32::MAX);
    log.acknowledge_held(BACKEND);
    assert_eq!(log.waiting_lanes(), LANES - RESUMED_PER_SUCCESS);
    log.publish_in_lanes(&lanes, u32::MAX);
    log.wait(0);
    assert_eq!(log.waiting_lanes(), 0);
}

impl History {
    /// Publishes one message to each topic, and commits. Such a message has the lane of its topic.
    fn publish_in_lanes(&mut self, topics: &[String], expiry_secs: u32) {
        for topic in topics {
            self.publish_times(1, &Message { expiry_secs, ..message(topic, 10) });
        }
        self.commit();
    }

    /// Acknowledges until the worker holds nothing, and returns the number of rounds.
    fn drain(&mut self, worker: &str) -> usize {
        let mut rounds = 0;
        while !self.held_positions(worker).is_empty() {
            self.acknowledge_held(worker);
            rounds += 1;
        }
        rounds
    }

    fn work_queue(&self) -> ShareId {
        self.state.share(&group()).expect("the script has declared the work queue")
    }

    fn failing_members(&self) -> impl Iterator<Item = FailingMember<'_>> {
        self.state.failing_members(self.work_queue())
    }

    fn has_broken_member(&self) -> bool {
        self.failing_members().any(|member| member.is_broken)
    }

    fn waiting_lanes(&self) -> usize {
        let id = self.work_queue();
        let lanes = self.state.delayed_lanes(id, None).filter_map(|lane| self.state.lane_status(id, lane));
        lanes.filter(|lane| lane.retry_at.is_some()).count()
    }
}
