//! The features of version 6, one behaviour at a time.

mod abandoned;
mod creators;
mod dead_letters;
mod equivalence;
mod lists;
mod outlived;
mod quotas;

use ciqadamq_core::QueueArgument::{Number, Text};
use ciqadamq_core::{QueueDeclaration, QueueRequest};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::values::*;
use crate::version_4::topology::{binding, dead_letter_to};
use crate::version_4::{ROOMY, chat_policy, device, numbers, rig, sized, worker};
use crate::version_5::CHAT;
use crate::version_5::held_letters::REJECTING;

const HOUR: Millis = 3_600_000;
const NONE: [&str; 0] = [];

pub fn listed(userids: &[&str]) -> Vec<ListedUser> {
    let user = |userid: &&str| ListedUser { userid: (*userid).into(), is_reached_directly: false, members: Vec::new() };
    userids.iter().map(user).collect()
}

impl Rig {
    /// Publishes as the backend does over MQTT.
    pub fn publish_fully(&mut self, publication: Publication) -> Result<Reply, Refusal> {
        let id = self.amqp();
        self.node.publish(self.version, id, publication).unwrap();
        self.reply()
    }

    pub fn publish_to(&mut self, userids: &[&str], message: Message) -> Result<Reply, Refusal> {
        let mut publication = Publication::new(message);
        publication.users = listed(userids);
        self.publish_fully(publication)
    }

    /// Publishes up to `count` numbered messages, and returns how many were accepted before the first refusal.
    fn accepted_from(&mut self, user: &str, topic: &str, count: usize) -> usize {
        let is_accepted = |number: &usize| self.publish_as(user, message(topic, Q1, &number.to_string())).is_ok();
        (0..count).take_while(is_accepted).count()
    }
}

#[test]
fn version_5_refuses_the_changes_of_version_6() {
    let operation = Operation::Publish(None, Box::new(Publication::new(message("a", Q1, "text"))));
    let process = Process { node: 1, boot: 1 };
    let operation = Change::Operation { process, sequence: 1, identities: Identities::default(), operation };
    for change in [operation, Change::ConfigureBackend(BackendPolicy::default())] {
        assert!(Change::encode_all(GROUP, 5, std::slice::from_ref(&change)).is_err());
        assert!(Change::encode_all(GROUP, 6, &[change]).is_ok());
    }
}

#[test]
fn the_upgrade_frees_a_user_whom_forgotten_queues_have_stopped() {
    let mut rig = Rig::with_version(5, chat_policy(Overflow::Refuse, 256), CHAT);
    rig.limit_accounts(|policy| policy.input_messages = 30);
    ["a", "b", "c"].iter().for_each(|name| rig.durable_queue(name, "in"));
    rig.subscriber(worker("backend"), &["$share/g/in"]);
    assert_eq!(rig.accepted_from("ann", "in", 50), 10);
    rig.version = 6;
    assert_eq!(rig.accepted_from("ann", "in", 50), 50);
    assert_eq!((rig.texts("backend").len(), rig.ready("a")), (60, 60));
}
