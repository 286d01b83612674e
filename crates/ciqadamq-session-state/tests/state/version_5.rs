//! The features of version 5, one behaviour at a time.

mod accounts;
mod backend;
pub mod dead_letters;
mod events;
pub mod held_letters;
pub mod policies;
mod priorities;
mod referrals;
mod thresholds;

use ciqadamq_core::{
    ExchangeKind, ExchangeName, ExchangeRequest, ExchangeSettings, QueueArgument, QueueDeclaration, QueueError,
    QueueRequest,
};
use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::values::*;
use crate::version_4::topology::{binding, dead_letter_to};
use crate::version_4::{ROOMY, chat_policy, device, numbers, rig, sized, worker};

const NONE: [&str; 0] = [];
const POLICIES: [Overflow; 2] = [Overflow::Refuse, Overflow::DropOldest];
/// The store and the queues of configs/chat.toml.
pub const CHAT: Limits = Limits { queue_messages: 10_000, store_messages: 30_000_000, store_bytes: 10 << 30, ..ROOMY };

impl Rig {
    /// The clean session of an ordinary user. Its Client Identifier is the user's name.
    pub fn user(&mut self, name: &str) -> ConnectionId {
        if !self.connections.contains_key(name) {
            self.connect(Attach { owner: owner(name, 1), ..clean(name) }, 1);
        }
        self.connections[name]
    }

    pub fn publish_as(&mut self, user: &str, message: Message) -> Result<Reply, Refusal> {
        self.user(user);
        self.request(user, Request::Publish(Box::new(Message { publisher: user.into(), ..message }), None))
    }

    /// A worker that has subscribed, and is down.
    pub fn absent_worker(&mut self, name: &str, filter: &str) {
        self.subscriber(worker(name), &[filter]);
        self.disconnect(name);
    }

    /// The messages that an offline worker gets when it returns.
    pub fn resume_worker(&mut self, name: &str) -> Vec<String> {
        self.connect(worker(name), 100);
        self.texts(name)
    }

    pub fn ask_as_user(&mut self, user: &str, queue: &str, request: QueueRequest) -> Result<u64, QueueError> {
        let id = self.user(user);
        self.ask_as(id, queue, request)
    }

    /// A user declares a queue that outlives its connection, and binds it to each exchange with its key.
    pub fn users_queue(
        &mut self,
        user: &str,
        name: &str,
        arguments: &[(&str, QueueArgument<'_>)],
        bindings: &[(&str, &str)],
    ) {
        let declaration = QueueDeclaration::from_arguments(arguments.iter().copied()).unwrap();
        self.ask_as_user(user, name, declaration.into_request()).unwrap();
        for (source, key) in bindings {
            self.ask_as_user(user, name, QueueRequest::bind(binding(source, key))).unwrap();
        }
    }

    fn change_users_exchange(&mut self, user: &str, name: &str, request: ExchangeRequest) -> Result<Reply, Refusal> {
        let id = self.user(user);
        self.node.request_exchange(id, ExchangeName::new(name), request).unwrap();
        self.reply()
    }

    fn users_exchange(&mut self, user: &str, name: &str, kind: ExchangeKind) {
        self.change_users_exchange(user, name, ExchangeRequest::Declare(ExchangeSettings::new(kind))).unwrap();
    }

    /// The messages that this queue has discarded for this cause.
    pub fn discarded(&self, name: &str, cause: &'static str) -> u64 {
        self.discards.get(&(name.to_owned(), cause)).copied().unwrap_or(0)
    }

    pub fn last_refusal(&self) -> Option<(&str, &str)> {
        self.refusals.last().map(|(name, cause)| (name.as_str(), *cause))
    }
}

#[test]
fn version_4_refuses_the_changes_of_version_5() {
    let change = Change::ConfigureAccounts(AccountPolicy::default());
    assert!(Change::encode_all(GROUP, 4, std::slice::from_ref(&change)).is_err());
    assert!(Change::encode_all(GROUP, 5, &[change]).is_ok());
}

#[test]
fn an_upgrade_keeps_the_status_of_queues_and_stops_their_dropping() {
    let limits = Limits { queue_messages: 10, store_messages: 100, ..LIMITS };
    let mut rig = Rig::with_version(4, chat_policy(Overflow::DropOldest, 256), limits);
    rig.users_queue("legacy", "input", &[], &[("amq.topic", "chatsync")]);
    rig.absent_worker("backend", "$share/g/chatsync");
    rig.publish_numbers("chatsync", Q1, 0..10);
    rig.version = 5;
    rig.publish_numbers("chatsync", Q1, 10..60);
    assert!(rig.state().largest_queues().all(|queue| queue.is_backend));
    assert_eq!((rig.resume_worker("backend"), rig.drain("input")), (numbers(0..60), numbers(0..60)));
}
