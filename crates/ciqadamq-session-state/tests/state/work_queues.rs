//! Work queues, and the steps that their tests share.

mod lanes;
mod members;
mod mixture;
mod relief;
mod urgency;
mod work;

use std::num::NonZeroU16;

use ciqadamq_core::{FailedAction, FailedState, FailureReason, WorkSettings};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::worker;
use crate::values::*;

const SHARED: &str = "$share/g/in";
pub const REFUSAL: Nack = Nack::Fail(FailureReason::FailureCode(0x80));

fn key() -> SubscriptionKey {
    subscription(SHARED, Q1).key
}

impl Rig {
    fn change_work(&mut self, change: GroupChange) -> Reply {
        self.operate(Operation::ChangeGroup(key(), Box::new(change))).unwrap()
    }

    fn declare_work(&mut self) {
        self.change_work(GroupChange::DeclareWork(GroupDeclaration::default(), Some(WorkSettings::default())));
        while self.adopt(50) {}
    }

    /// Reads some messages as the driver does, and returns whether any waited. The first letter of a text is its sender.
    fn adopt(&mut self, count: usize) -> bool {
        let Some(adoption) = self.state().adoptions().next() else { return false };
        let origin = |message| Origin::new(message, "in", self.store.text(message).get(..1));
        let origins = adoption.unknown.iter().take(count).map(origin).collect();
        assert!(self.change_work(GroupChange::Adopt(origins)).handled_messages() > Some(0));
        true
    }

    /// The first letter of each text is its sender.
    fn send_texts(&mut self, texts: &[&str]) {
        texts.iter().for_each(|text| _ = self.send_as(&text[..1], lasting("in", text)).unwrap());
    }

    /// The messages that a connection may send now.
    pub fn take_jobs(&mut self, client_id: &str) -> Vec<(NonZeroU16, Delivery)> {
        self.settle();
        let packets =
            std::iter::from_fn(|| self.node.poll_send(&self.store.state, *self.connections.get(client_id)?, true));
        let job = |packet| match packet {
            Outbound::Publish { delivery, packet_id, .. } => Some((packet_id?, delivery)),
            Outbound::Release(_) => None,
        };
        packets.filter_map(job).collect()
    }

    /// Refuses the texts that end in `!`. Acknowledges the others, and returns them.
    pub fn work(&mut self, client_id: &str) -> Vec<String> {
        let mut done = Vec::new();
        while let jobs @ [_, ..] = &self.take_jobs(client_id)[..] {
            for (packet_id, delivery) in jobs {
                let (state, id, text) = (&self.store.state, self.connections[client_id], self.store.text(delivery));
                if text.ends_with('!') {
                    self.node.nacked(state, id, *packet_id, Q1, REFUSAL).unwrap();
                } else {
                    self.node.settled(state, id, *packet_id, Q1).unwrap();
                    done.push(text);
                }
            }
        }
        done
    }

    fn failed(&self, state: FailedState) -> Vec<u64> {
        self.state().failed_messages(self.state().share(&key()).unwrap(), state, 0).map(|(id, _)| id).collect()
    }

    fn empty_lane(&mut self, sender: &str) -> Option<usize> {
        let lane = lane_of_sender(sender);
        let numbers = self.state().messages_of_lane(self.state().share(&key()).unwrap(), lane).collect();
        self.change_work(GroupChange::EmptyLane(lane, numbers)).handled_messages()
    }

    /// The worker takes what it can get, and its connection ends. Returns whether it had a message.
    fn crash_on_job(&mut self, client_id: &str) -> bool {
        let has_job = !self.take_jobs(client_id).is_empty();
        if has_job {
            self.disconnect(client_id);
            self.connect(worker(client_id), 100);
        }
        has_job
    }

    fn handle_all(&mut self, state: FailedState, action: FailedAction) -> Option<usize> {
        self.change_work(GroupChange::HandleFailed(state, action, self.failed(state))).handled_messages()
    }
}
