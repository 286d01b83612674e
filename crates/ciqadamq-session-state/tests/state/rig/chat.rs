//! The limits, sessions and steps of a chat site, which the tests of many subjects share.

use ciqadamq_session_state::*;

use super::{Rig, SUPERUSER, policy};
use crate::values::*;

/// Limits under which a queue of an online session may grow beyond its length.
pub const ROOMY: Limits = Limits { queue_bytes: 64 << 20, ..LIMITS };
pub const POLICIES: [Overflow; 2] = [Overflow::Refuse, Overflow::DropOldest];

/// The store and the queues of configs/chat.toml.
pub const CHAT: Limits = Limits { queue_messages: 10_000, store_messages: 30_000_000, store_bytes: 10 << 30, ..ROOMY };

pub fn chat_policy(overflow: Overflow, stream_subscribers: u32) -> Policy {
    let mut policy = policy(stream_subscribers, 100);
    policy.overflow = overflow;
    policy.fanout_prefixes = vec!["fanout".into()];
    policy
}

pub fn rig(overflow: Overflow, limits: Limits) -> Rig {
    Rig::with_version(LATEST_VERSION, chat_policy(overflow, 256), limits)
}

pub fn device(client_id: &str, userid: &str) -> Attach {
    Attach { owner: owner(userid, 1), expiry_secs: u32::MAX, ..persistent(client_id) }
}

pub fn worker(client_id: &str) -> Attach {
    device(client_id, SUPERUSER)
}

pub fn clean_worker(client_id: &str) -> Attach {
    Attach { owner: owner(SUPERUSER, 1), ..clean(client_id) }
}

impl Rig {
    /// A session of its own user that subscribes to its name, and is offline.
    pub fn offline(&mut self, name: &str) {
        self.subscriber(device(name, name), &[name, "fanout/#"]);
        self.disconnect(name);
    }

    /// The messages that an offline session gets when its client returns.
    pub fn fetch(&mut self, name: &str) -> Vec<String> {
        self.connect(device(name, name), 100);
        let texts = self.texts(name);
        self.disconnect(name);
        texts
    }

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

    /// The messages that this queue has discarded for this cause.
    pub fn discarded(&self, name: &str, cause: &'static str) -> u64 {
        self.discards.get(&(name.to_owned(), cause)).copied().unwrap_or(0)
    }

    pub fn last_refusal(&self) -> Option<(&str, &str)> {
        self.refusals.last().map(|(name, cause)| (name.as_str(), *cause))
    }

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
    pub fn accepted_from(&mut self, user: &str, topic: &str, count: usize) -> usize {
        let is_accepted = |number: &usize| self.publish_as(user, message(topic, Q1, &number.to_string())).is_ok();
        (0..count).take_while(is_accepted).count()
    }

    /// Sends a connection all that it may get, and returns the number of packets.
    pub fn take_without_acknowledging(&mut self, client_id: &str) -> usize {
        let id = self.connections[client_id];
        let mut count = 0;
        loop {
            count += std::iter::from_fn(|| self.node.poll_send(&self.store.state, id, true)).count();
            if !self.step() {
                return count;
            }
        }
    }

    pub fn send_as(&mut self, user: &str, message: Message) -> Result<Reply, Refusal> {
        if !self.connections.contains_key(user) {
            self.connect(device(user, user), 10);
        }
        self.request(user, Request::Publish(Box::new(message), None))
    }

    pub fn publish_at_once(&mut self, messages: impl IntoIterator<Item = Message>) {
        for message in messages {
            self.node.propose_message(self.version, Submitter::Api, None, Publication::new(message), None).unwrap();
        }
        self.step();
        let is_accepted = |event: Event| matches!(event, Event::Reply(_, Ok(_)));
        assert!(self.events.drain(..).all(is_accepted));
    }

    /// The messages in a session's backlog and window.
    pub fn held_by(&self, client_id: &str) -> usize {
        let session = self.state().session(client_id).unwrap();
        session.queued() + session.in_flight().len()
    }
}
