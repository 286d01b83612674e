//! Random steps of MQTT clients, of the API and of the leader's driver.

use std::num::{NonZeroU16, NonZeroU32};

use ciqadamq_core::Revision;
use ciqadamq_session_state::{
    Ack, Attach, Audience, Blob, Claim, Client, Command, Decline, Delay, Detach, EPOCH_TOPIC, Handle, Identities,
    Inbound, LossReason, Message, Operation, Options, Owner, QoS, Request, Retain, RetainHandling, Session,
    SessionIdentity, Subscription, SubscriptionKey, Will,
};
use rand::Rng as _;

use crate::history::{History, from_fields};

pub const SUPERUSER: &str = "r";
/// The first letter of a Client Identifier names its user. `x` has no userid.
pub const CLIENTS: [&str; 10] = ["a1", "a2", "a3", "b1", "b2", "c1", "r1", "r2", "r3", "x1"];
pub const TOPICS: [&str; 8] = ["u/a", "u/a", "u/b", "u/c", "f/1", "f/2", "in", "in"];
const FILTERS: [&str; 7] = ["u/a", "u/b", "u/+", "f/#", "f/#", "f/#", "in"];
const BACKEND_FILTERS: [&str; 8] =
    ["in", "in", "#", "$events/#", "$events/#", "$events/offline/+", "$events/dropped/+", "$events/delivered/+"];
/// This topic is neither a valid Topic Name nor a valid Topic Filter.
const INVALID_TOPIC: &str = "u/#/a";
const QOS: [QoS; 5] = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::AtLeastOnce, QoS::AtLeastOnce, QoS::ExactlyOnce];

impl History {
    pub fn use_mqtt(&mut self) {
        let client_id = self.pick(&CLIENTS);
        let Some(session) = self.state.session(client_id).cloned() else { return self.connect(client_id) };
        match self.rng.random_range(0..100) {
            0..8 => self.drive(),
            8..11 => self.administer(&session),
            11..20 => self.publish_from_api(),
            // The last device of each user stays offline for longer.
            _ if session.connection().is_none() && client_id.ends_with('1') => self.connect(client_id),
            choice if session.connection().is_none() && choice < 45 => self.connect(client_id),
            _ if session.connection().is_none() => self.publish_from_api(),
            20..22 => self.connect(client_id),
            22..29 => self.disconnect(session.handle()),
            29..44 => self.subscribe(&session),
            44..47 => {
                let subscription = self.pick_any(session.subscriptions.to_vec());
                subscription.into_iter().for_each(|old| self.request(&session, Request::Unsubscribe(old.key)));
            }
            47..62 => self.acknowledge(&session),
            62..66 => self.delay(&session),
            _ => self.publish(&session),
        }
    }

    pub fn message(&mut self, publisher: &str) -> Message {
        let is_owned = !publisher.is_empty() && !publisher.starts_with(SUPERUSER);
        let retain = match self.rng.random_range(0..100) {
            0..12 => {
                Retain::Set { expiry_secs: self.pick(&[3, u32::MAX]), owner: is_owned.then(|| self.owner(publisher)) }
            }
            12..14 => Retain::Clear,
            14 => Retain::FlagOnly,
            _ => Retain::No,
        };
        let mut message = Message {
            topic: self.maybe(0.01, &[INVALID_TOPIC, "$SYS/a"]).unwrap_or_else(|| self.pick(&TOPICS)).into(),
            qos: self.pick(&QOS),
            retain,
            publisher: publisher.into(),
            expiry_secs: self.pick(&[1, 10, 60, u32::MAX, u32::MAX]),
            size: NonZeroU32::MIN.saturating_add(self.pick(&[10, 100, 100, 400, 1500])),
            content: Blob::from(&[self.rng.random_range(0..0x80)][..]),
            audience: Audience::All,
            members: Vec::new(),
        };
        self.narrow_audience(&mut message);
        message
    }

    /// A message from a publisher that waits for the result. Only such messages come with a stub.
    pub fn live_message(&mut self, publisher: &str) -> Message {
        let mut message = self.message(publisher);
        if self.state.wants_stubs() && message.size.get() >= 400 {
            message.attach_stub(b"stub");
        }
        message
    }

    pub fn owner(&mut self, client_id: &str) -> Owner {
        let user = &client_id[..1];
        let external = self.maybe(0.1, &[Revision::EXTERNAL, Revision::EXTERNAL_SUPERUSER, Revision(0)]);
        let login = external.unwrap_or(Revision(self.steps.len() as u64));
        Owner { username: user.into(), userid: (user != "x").then(|| user.into()), login }
    }

    pub fn subscription(&mut self, client_id: &str) -> Subscription {
        let is_backend = client_id.starts_with(SUPERUSER);
        let filter = if is_backend { self.pick(&BACKEND_FILTERS) } else { self.pick(&FILTERS) };
        let filter = self.maybe(0.01, &[INVALID_TOPIC]).unwrap_or(filter);
        let share = self.maybe(if is_backend { 0.7 } else { 0.15 }, &["g", "g", "h"]);
        let options = Options {
            qos: self.pick(&QOS),
            is_v5: self.rng.random(),
            no_local: self.rng.random_bool(0.05),
            retain_as_published: self.rng.random(),
            retain_handling: self.pick(&[RetainHandling::Always, RetainHandling::IfNew, RetainHandling::Never]),
            id: self.maybe(0.2, &[NonZeroU32::MIN]),
            limit: self.maybe(0.05, &[1, 3]),
        };
        Subscription { key: SubscriptionKey { filter: filter.into(), share: share.map(Into::into) }, options }
    }

    fn narrow_audience(&mut self, message: &mut Message) {
        let route = self.state.route(&message.topic, &message.publisher);
        let sessions: Vec<_> = route.recipients.iter().map(|recipient| recipient.session).collect();
        match (self.rng.random_range(0..100), self.pick_any(sessions), self.pick_any(route.shares)) {
            (0..3, Some(session), _) => message.audience = Audience::Direct(session, vec![5]),
            (3..6, session, share) => {
                message.audience = Audience::Only(session.into_iter().collect(), share.into_iter().collect());
            }
            (6..30, _, Some(share)) => {
                let member = self.pick_any(self.state.online_members(share).map(|member| member.session).collect());
                message.members.extend(member.map(|member| (share, member)));
            }
            _ => {}
        }
    }

    pub fn connect(&mut self, client_id: &str) {
        let claim = self.maybe(0.1, &[Claim::Replace, Claim::Refuse]).unwrap_or(Claim::Resume);
        let will_delay_secs = self.maybe(0.2, &[0, 0, 2]);
        let attach = Box::new(Attach {
            client_id: client_id.into(),
            owner: self.owner(client_id),
            claim: self.state.session(client_id).map(|session| (session.attach_epoch, claim)),
            clean_start: self.rng.random_bool(0.03),
            expiry_secs: self.pick(&[0, 3, 600, 600, 600, 600, u32::MAX]),
            will: will_delay_secs.map(|delay_secs| Will { delay_secs, content: Blob::from(&b"w"[..]) }),
            details: Blob::default(),
            window: self.window(),
            window_bytes: self.pick(&[1000, u64::MAX]),
            sessions_max: self.pick(&[0, 0, 0, 1]),
        });
        let receive_max = self.window();
        // A user may gain or lose the backend's trust between two logins.
        let is_superuser = client_id.starts_with(SUPERUSER) ^ self.rng.random_bool(0.07);
        // A login that was proposed before an upgrade has an older form.
        let form = self.version - u16::from(self.rng.random_bool(0.1));
        match form {
            0..3 => self.propose(Command::Attach(attach)),
            3 => self.operate(Operation::Attach(attach, receive_max)),
            7.. if self.rng.random_bool(0.3) => {
                let token = self.token();
                self.operate(Operation::ConnectWithToken(attach, Client::new(receive_max, is_superuser), token));
            }
            _ => self.operate(Operation::Connect(attach, Client::new(receive_max, is_superuser))),
        }
    }

    fn window(&mut self) -> NonZeroU16 {
        NonZeroU16::MIN.saturating_add(self.pick(&[0, 2, 7, 31]))
    }

    fn disconnect(&mut self, handle: Handle) {
        let detach = Detach {
            publish_will: self.rng.random(),
            expiry_secs: self.maybe(0.1, &[0, 2]),
            truncate: self.rng.random_bool(0.3),
        };
        let unsent = self.pick(&[0, 3, u64::MAX]);
        match self.rng.random_range(0..4) {
            0 if self.version >= 3 => self.operate(Operation::Yield(handle, detach, unsent)),
            1 if self.version >= 4 => {
                let leave = from_fields((detach, unsent, self.rng.random::<bool>(), self.pick(&[1_u32, 5000])));
                self.operate(Operation::Leave(handle, leave));
            }
            _ => self.propose(Command::Session(handle, Request::Detach(detach, unsent))),
        }
    }

    fn request(&mut self, session: &Session, request: Request) {
        let identity = if self.rng.random_bool(0.01) { SessionIdentity::default() } else { session.identity() };
        let identities = Identities { session: Some(identity), addressee: None };
        self.propose_from(session.node, Command::Session(session.handle(), request), identities);
    }

    fn subscribe(&mut self, session: &Session) {
        let subscription = self.subscription(&session.client_id);
        if self.version >= 8 && self.rng.random_bool(0.4) {
            self.change_epoch_subscription(session, subscription.options);
        }
        self.request(session, Request::Subscribe(subscription));
    }

    fn change_epoch_subscription(&mut self, session: &Session, options: Options) {
        let key = SubscriptionKey { filter: EPOCH_TOPIC.into(), share: None };
        if self.rng.random_bool(0.8) {
            self.request(session, Request::Subscribe(Subscription { key, options }));
        } else {
            self.request(session, Request::Unsubscribe(key));
        }
    }

    fn publish(&mut self, session: &Session) {
        let message = self.live_message(&session.client_id);
        let inbound = self.inbound(&message);
        if self.chooses_version_6() {
            self.publish_fully(Some(session.handle()), message, inbound);
        } else {
            self.request(session, Request::Publish(Box::new(message), inbound));
        }
        if let Some(inbound) = inbound.filter(|_| self.rng.random()) {
            self.request(session, Request::Release(inbound.packet_id));
        }
    }

    fn inbound(&mut self, message: &Message) -> Option<Inbound> {
        let inbound = Inbound { packet_id: self.window(), fingerprint: self.pick(&[1, 2]) };
        (message.qos == QoS::ExactlyOnce).then_some(inbound)
    }

    fn publish_from_api(&mut self) {
        // A client's QoS 0 message for offline recipients arrives this way too.
        let publisher = self.maybe(0.2, &CLIENTS).unwrap_or_default();
        let message = self.live_message(publisher);
        if self.chooses_version_6() {
            return self.publish_fully(None, message, None);
        }
        self.propose(Command::Publish(Box::new(message)));
    }

    fn delay(&mut self, session: &Session) {
        let message = self.message(&session.client_id);
        let publisher = self.rng.random_bool(0.9).then(|| (session.handle(), self.inbound(&message)));
        let secs = self.pick(&[1, 3, 20]);
        self.operate(Operation::Delay(Box::new(Delay { message, secs, publisher })));
    }

    fn acknowledge(&mut self, session: &Session) {
        let positions = self.some_positions(session);
        match self.rng.random_range(0..20) {
            0 => self.request(session, Request::Bind(positions.last().map_or(0, |last| last + 1))),
            1 => {
                let window = self.window();
                self.request(session, Request::Widen(window));
            }
            2 | 3 => {
                let decline = self.pick(&[Decline::Discard, Decline::Return]);
                self.operate(Operation::Decline(session.handle(), positions.iter().map(|at| (*at, decline)).collect()));
            }
            choice => {
                let ack = if choice < 7 { Ack::Received } else { Ack::Settled };
                self.request(session, Request::Acknowledge(positions.iter().map(|at| (*at, ack)).collect()));
            }
        }
    }

    /// No random log is long enough for the Packet Identifiers to wrap.
    pub fn some_positions(&mut self, session: &Session) -> Vec<u64> {
        let all = session.in_flight().map(|(packet_id, _)| u64::from(packet_id.get()) - 1);
        all.filter(|_| self.rng.random_bool(0.8)).collect()
    }

    fn administer(&mut self, session: &Session) {
        let handle = session.handle();
        match self.rng.random_range(0..8) {
            0 => {
                let publish_will = self.rng.random();
                self.request(session, Request::End { publish_will });
            }
            1 => {
                let username = session.owner.username.clone();
                let before = Revision(self.steps.len() as u64);
                let clear_retained = self.rng.random();
                self.propose(Command::Revoke { username, before, clear_retained });
            }
            2 => self.operate(Operation::Purge(handle)),
            3 => self.operate(Operation::ReportLoss(handle, LossReason::TooLarge)),
            4 => self.operate(Operation::Suspend(handle, !session.is_suspended())),
            5 => self.operate(Operation::ForgetPresence(session.owner.username.clone())),
            6 => {
                let group = self.pick_any(self.state.groups().map(|group| group.key.clone()).collect());
                group.into_iter().for_each(|key| self.operate(Operation::PurgeGroup(key)));
            }
            _ => self.propose(Command::Beat),
        }
    }

    /// Publishes the Wills and the delayed messages that are due.
    pub fn drive(&mut self) {
        for client_id in CLIENTS {
            if let Some(epoch) = self.state.due_will(client_id).map(|will| will.epoch) {
                let message = self.rng.random_bool(0.8).then(|| Box::new(self.message(client_id)));
                self.propose(Command::PublishWill { client_id: client_id.into(), epoch, message });
            }
        }
        let delayed = self.state.delayed_after(None).map(|(delayed, _)| delayed);
        for delayed in delayed.take_while(|delayed| delayed.due_at <= self.now).collect::<Vec<_>>() {
            let message = self.rng.random_bool(0.9).then(|| Box::new(self.message("a1")));
            self.operate(Operation::PublishDelayed(delayed, message));
        }
    }
}
