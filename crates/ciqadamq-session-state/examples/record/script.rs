//! The steps that scripted logs are made of. Most only add a change to the next entry, so that a log stays short.

use std::num::{NonZeroU16, NonZeroU32};

use ciqadamq_core::Revision;
use ciqadamq_session_state::{
    AccountPolicy, Attach, Audience, BackendPolicy, Blob, Change, Claim, Client, Command, DeliveryPolicy, Detach,
    DiscardCause, Effect, Handle, Message, Millis, Notice, Operation, Options, Owner, Policy, QoS, Record, Refusal,
    Request, Retain, RetainHandling, Session, StreamNotice, Subscription, SubscriptionKey,
};

use crate::history::{History, UNLIMITED};

/// The Client Identifier of a superuser. Those of further superusers start with it.
pub const BACKEND: &str = "backend";

impl History {
    /// A log with the default settings, and without limits.
    pub fn scripted(version: u16) -> Self {
        let mut history = Self::new(version, 0);
        history.limits = UNLIMITED;
        history.changes.push(Change::Configure(Box::default()));
        history.changes.extend((version >= 4).then(|| Change::ConfigureDelivery(DeliveryPolicy::default())));
        history.changes.extend((version >= 5).then(|| Change::ConfigureAccounts(AccountPolicy::default())));
        history.commit();
        history
    }

    /// A new work budget applies from the entry after this one, so this commits.
    pub fn change_settings(&mut self, change: impl FnOnce(&mut Policy)) {
        let (mut policy, ..): (Policy, DeliveryPolicy, AccountPolicy, BackendPolicy) = self.state.settings().into();
        change(&mut policy);
        self.changes.push(Change::Configure(Box::new(policy)));
        self.commit();
    }

    /// Connects each client as a user of the same name, and commits.
    pub fn log_in(&mut self, client_ids: &[impl AsRef<str>], window: u16) {
        for client_id in client_ids.iter().map(AsRef::as_ref) {
            self.attach(client_id, client_id, window);
        }
        self.commit();
    }

    pub fn attach(&mut self, client_id: &str, user: &str, window: u16) {
        let window = NonZeroU16::new(window).expect("a window has room");
        let attach = Box::new(Attach {
            client_id: client_id.into(),
            owner: owner(user),
            claim: self.state.session(client_id).map(|session| (session.attach_epoch, Claim::Resume)),
            clean_start: false,
            expiry_secs: 600,
            will: None,
            details: Blob::default(),
            window,
            window_bytes: u64::MAX,
            sessions_max: 0,
        });
        match self.version {
            3 => self.operate(Operation::Attach(attach, window)),
            _ => self.operate(Operation::Connect(attach, Client::new(window, client_id.starts_with(BACKEND)))),
        }
    }

    /// Creates offline sessions with one subscription, and commits.
    pub fn add_offline(&mut self, client_ids: &[impl AsRef<str>], filter: &str, share: Option<&str>) {
        self.log_in(client_ids, 10);
        for client_id in client_ids.iter().map(AsRef::as_ref) {
            self.add_subscription(client_id, filter, share);
            self.log_out(client_id);
        }
        self.commit();
    }

    pub fn log_out(&mut self, client_id: &str) {
        self.ask(client_id, Request::Detach(Detach::default(), u64::MAX));
    }

    pub fn add_subscription(&mut self, client_id: &str, filter: &str, share: Option<&str>) {
        let options = Options { qos: QoS::AtLeastOnce, retain_handling: RetainHandling::Always, ..Options::default() };
        let key = SubscriptionKey { filter: filter.into(), share: share.map(Into::into) };
        self.ask(client_id, Request::Subscribe(Subscription { key, options }));
    }

    pub fn ask(&mut self, client_id: &str, request: Request) {
        self.propose(Command::Session(self.handle_of(client_id), request));
    }

    pub fn publish_times(&mut self, count: usize, message: &Message) {
        (0..count).for_each(|_| self.propose(Command::Publish(Box::new(message.clone()))));
    }

    pub fn session_of(&self, client_id: &str) -> &Session {
        self.state.session(client_id).expect("the script has created the session")
    }

    pub fn handle_of(&self, client_id: &str) -> Handle {
        self.session_of(client_id).handle()
    }

    /// Lets time pass, and returns the number of entries that the leader needs for the due work.
    pub fn wait(&mut self, millis: Millis) -> usize {
        const ENTRIES_MAX: usize = 1000;
        self.now += millis;
        for entries in 1..ENTRIES_MAX {
            self.changes.push(Record::Expire(500).into());
            self.commit();
            if !self.state.has_work() && self.state.next_deadline().is_none_or(|at| at > self.now) {
                return entries;
            }
        }
        panic!("the work does not end");
    }

    /// The messages that the last entry has dropped from queues.
    pub fn dropped(&self) -> usize {
        let effects = self.applied.effects.addressed.iter();
        effects.filter(|(_, effect)| matches!(effect, Effect::Notice(Notice::Dropped(..)))).count()
    }

    /// The proposals that the last entry has refused for this reason.
    pub fn refused(&self, reason: Refusal) -> usize {
        let effects = self.applied.effects.addressed.iter();
        effects.filter(|(_, effect)| matches!(effect, Effect::Reply(_, Err(refusal)) if *refusal == reason)).count()
    }

    /// The messages that the last entry has discarded for this cause. Needs version 5.
    pub fn discarded(&self, cause: DiscardCause) -> u64 {
        let counts = self.applied.stream_notices.iter().map(|(_, notice)| match notice {
            StreamNotice::Discarded(discard) if discard.cause == cause => discard.count,
            _ => 0,
        });
        counts.sum()
    }
}

pub fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count).map(|number| format!("{prefix}{number}")).collect()
}

pub fn owner(user: &str) -> Owner {
    Owner { username: user.into(), userid: Some(user.into()), login: Revision(1) }
}

/// A QoS 1 message that does not expire.
pub fn message(topic: &str, size: u32) -> Message {
    Message {
        topic: topic.into(),
        qos: QoS::AtLeastOnce,
        retain: Retain::No,
        publisher: Box::default(),
        expiry_secs: u32::MAX,
        size: NonZeroU32::new(size).expect("a message has a size"),
        content: Blob::default(),
        audience: Audience::All,
        members: Vec::new(),
    }
}
