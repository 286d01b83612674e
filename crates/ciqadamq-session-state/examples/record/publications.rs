//! Random messages with a list of users, and changes of queues and exchanges with an author. Both need version 6.

use ciqadamq_core::{AllowedEvents, topic_of_user};
use ciqadamq_session_state::{
    Audience, Author, FromAmqp, Handle, Idempotency, IdempotencyKey, Inbound, ListedUser, Management, Message,
    Operation, Publication, Retain, RoutedMessage, TopologyChange,
};
use rand::Rng as _;

use crate::history::History;

/// The user `n` has no session.
const USERIDS: [&str; 6] = ["a", "a", "b", "c", "n", "r"];
const INVALID_USERIDS: [&str; 3] = ["", "a/b", "a.b"];
const RESTRICTED_EVENTS: [&[&str]; 3] = [&[], &["offline"], &["delivered"]];

impl History {
    /// Whether the next command has the form that version 6 has added.
    pub fn chooses_version_6(&mut self) -> bool {
        self.version >= 6 && self.rng.random_bool(0.6)
    }

    pub fn publish_fully(&mut self, handle: Option<Handle>, message: Message, inbound: Option<Inbound>) {
        let mut publication = Publication::new(message);
        publication.inbound = inbound;
        self.complete(handle, publication);
    }

    pub fn publish_from_amqp(&mut self, handle: Handle, routed: RoutedMessage) {
        let RoutedMessage { message, routing, expiry_millis, .. } = routed;
        let mut publication = Publication::new(message);
        publication.from_amqp = Some(FromAmqp { routing, expiry_millis, priority: self.pick(&[0, 0, 2, 200]) });
        self.complete(Some(handle), publication);
    }

    /// Only a change without a connection has an author.
    pub fn manage(&mut self, change: TopologyChange, has_connection: bool) {
        let mut management = Management::new(change);
        management.retired_creator = self.maybe(0.3, &["a", "r"]).map(Into::into);
        if !has_connection {
            management.author = self.maybe(0.7, &["a", "r"]).map(|user| {
                let account = self.rng.random_bool(0.5).then(|| user.into());
                Author { username: user.into(), account }
            });
        }
        self.operate(Operation::Manage(Box::new(management)));
    }

    fn complete(&mut self, handle: Option<Handle>, mut publication: Publication) {
        publication.has_direct_recipients = self.rng.random();
        let publisher = &publication.message.publisher;
        let is_backend = handle.is_none() || publisher.starts_with(crate::mqtt::SUPERUSER);
        if is_backend && self.rng.random_bool(0.7) {
            self.add_list(&mut publication);
        }
        let has_key = self.version >= 8 && is_backend && self.rng.random_bool(0.4);
        let idempotency = has_key.then(|| self.idempotency());
        let skips_sessions = has_key && publication.from_amqp.is_some() && self.rng.random_bool(0.2);
        if self.version >= 9 && self.rng.random_bool(0.4) {
            let names = self.pick(&RESTRICTED_EVENTS);
            let events = AllowedEvents::new(names.iter().copied()).expect("the events exist");
            let details = (publication, idempotency, skips_sessions, events);
            return self.operate(Operation::PublishWithEvents(handle, Box::new(details)));
        }
        self.operate(match idempotency {
            Some(idempotency) => Operation::PublishOnce(handle, Box::new((publication, idempotency, skips_sessions))),
            None => Operation::Publish(handle, Box::new(publication)),
        });
    }

    fn idempotency(&mut self) -> Idempotency {
        let key = IdempotencyKey::new([self.rng.random_range(0..40).to_string().as_str()]);
        Idempotency { key, has_clean_subscribers: self.rng.random() }
    }

    /// A few lists are invalid, or come with a message that cannot have one.
    fn add_list(&mut self, publication: &mut Publication) {
        if self.rng.random_bool(0.95) {
            publication.message.topic = "u/{userid}".into();
            publication.message.retain = Retain::No;
            publication.message.audience = Audience::All;
        }
        if let Some(from_amqp) = publication.from_amqp.as_mut().filter(|_| self.rng.random_bool(0.95)) {
            from_amqp.routing.address.key = "u.{userid}".into();
        }
        for _ in 0..self.rng.random_range(1..6) {
            let userid = self.maybe(0.01, &INVALID_USERIDS).unwrap_or_else(|| self.pick(&USERIDS));
            let user = self.listed_user(&publication.message, userid);
            publication.users.push(user);
        }
    }

    fn listed_user(&mut self, message: &Message, userid: &str) -> ListedUser {
        let mut user =
            ListedUser { userid: userid.into(), is_reached_directly: self.rng.random_bool(0.2), members: Vec::new() };
        let Some(topic) = topic_of_user(&message.topic, userid) else { return user };
        for share in self.state.route(&topic, &message.publisher).shares {
            let member = self.pick_any(self.state.online_members(share).map(|member| member.session).collect());
            user.members.extend(member.filter(|_| self.rng.random()).map(|member| (share, member)));
        }
        user
    }
}
