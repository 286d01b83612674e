//! Random steps of work queues, of their members and of their operator. They need version 8.

use std::num::NonZeroU16;

use ciqadamq_core::{FailedAction, FailedState, FailureReason, WorkSettings};
use ciqadamq_session_state::{
    Ack, Detach, GroupChange, Nack, Operation, Origin, Request, Session, Subscription, SubscriptionKey, lane_of_sender,
};
use rand::Rng as _;

use crate::history::{History, from_fields};
use crate::mqtt::SUPERUSER;

const WORKERS: [&str; 3] = ["r1", "r2", "r3"];
const NACKS: [Nack; 6] = [
    Nack::Discard,
    Nack::Return,
    Nack::Fail(FailureReason::FailureCode(0x80)),
    Nack::Fail(FailureReason::TooLarge),
    Nack::Fail(FailureReason::HttpStatus(502)),
    Nack::Fail(FailureReason::NoResponse),
];

impl History {
    pub fn use_work_queue(&mut self) {
        let queues = self.state.groups().filter(|group| group.work.is_some());
        let queues = queues.map(|group| group.key.clone()).collect();
        let Some(key) = self.pick_any(queues) else { return self.declare_random_work() };
        match self.rng.random_range(0..100) {
            0..6 => self.declare_random_work(),
            6..18 => {
                let count = self.pick(&[1, usize::MAX]);
                self.adopt(count);
            }
            18..28 => {
                let state = self.pick(&[FailedState::Failing, FailedState::Parked]);
                let action = self.pick(&[FailedAction::Retry, FailedAction::Retry, FailedAction::Delete]);
                self.handle_failed(key, state, action);
            }
            28..38 if self.version >= 9 => self.change_lanes(key),
            _ => self.act_as_worker(key),
        }
    }

    /// Names the senders of so many messages in each new work queue, as the leader's driver does.
    pub fn adopt(&mut self, count: usize) {
        for adoption in self.state.adoptions().collect::<Vec<_>>() {
            let messages = adoption.unknown.iter().take(count);
            let origins = messages.map(|message| Origin::new(message, "in", self.maybe(0.7, &["a", "b"]))).collect();
            self.operate(Operation::ChangeGroup(adoption.key, Box::new(GroupChange::Adopt(origins))));
        }
    }

    /// Retries or deletes all messages in this state.
    pub fn handle_failed(&mut self, key: SubscriptionKey, state: FailedState, action: FailedAction) {
        let id = self.state.share(&key).expect("the work queue exists");
        let numbers = self.state.failed_messages(id, state, 0).map(|(number, _)| number).collect();
        self.operate(Operation::ChangeGroup(key, Box::new(GroupChange::HandleFailed(state, action, numbers))));
    }

    /// Resumes some lanes, or empties one. A sender's lane may have no failure, or no message.
    fn change_lanes(&mut self, key: SubscriptionKey) {
        let id = self.state.share(&key).expect("the work queue exists");
        let mut lanes: Vec<_> = self.state.delayed_lanes(id, None).collect();
        lanes.push(lane_of_sender(self.pick(&["a", "b", "c"])));
        let change = if self.rng.random() {
            lanes.retain(|_| self.rng.random_bool(0.8));
            GroupChange::ResumeLanes(lanes)
        } else {
            let lane = self.pick(&lanes);
            // The state must leave the messages of another lane alone.
            let listed = self.maybe(0.1, &lanes).unwrap_or(lane);
            GroupChange::EmptyLane(lane, self.state.messages_of_lane(id, listed).collect())
        };
        self.operate(Operation::ChangeGroup(key, Box::new(change)));
    }

    /// Most declarations convert a group that exists.
    fn declare_random_work(&mut self) {
        let existing = self.state.groups().map(|group| group.key.clone()).collect();
        let existing = self.pick_any(existing).filter(|_| self.rng.random_bool(0.7));
        let key = existing.unwrap_or_else(|| self.subscription(SUPERUSER).key);
        let settings = WorkSettings {
            is_ordered: self.rng.random_bool(0.6),
            ack_wait_secs: self.pick(&[2, 10, 60]),
            park_after_secs: self.pick(&[1, 1, 3600]),
            fixed_window: self.maybe(0.3, &[2, 8]).and_then(NonZeroU16::new),
        };
        let change = GroupChange::DeclareWork(self.group_declaration(), self.maybe(0.85, &[settings]));
        self.operate(Operation::ChangeGroup(key, Box::new(change)));
    }

    fn act_as_worker(&mut self, key: SubscriptionKey) {
        let client_id = self.pick(&WORKERS);
        let online = self.state.session(client_id).filter(|session| session.connection().is_some());
        let Some(session) = online.cloned() else { return self.connect(client_id) };
        if session.subscriptions.iter().any(|subscription| subscription.key == key) {
            return self.respond_as_worker(&session);
        }
        let options = self.subscription(client_id).options;
        self.ask(client_id, Request::Subscribe(Subscription { key, options }));
    }

    fn respond_as_worker(&mut self, session: &Session) {
        let positions = self.some_positions(session).into_iter();
        match self.rng.random_range(0..20) {
            0 => {
                let leave = from_fields((Detach::default(), u64::MAX, false, 0_u32));
                self.operate(Operation::LeaveExcused(session.handle(), leave));
            }
            1..12 => {
                let nacks = positions.map(|at| (at, self.pick(&NACKS))).collect();
                self.operate(Operation::Nack(session.handle(), nacks));
            }
            _ => self.ask(&session.client_id, Request::Acknowledge(positions.map(|at| (at, Ack::Settled)).collect())),
        }
    }
}
