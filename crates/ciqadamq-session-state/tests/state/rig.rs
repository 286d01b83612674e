//! One process under version 3 or later, which runs each call to completion and checks its indexes after every entry.

pub mod amqp;
pub mod chat;

use std::collections::BTreeMap;

use ciqadamq_session_state::*;

use crate::cluster::{Store, text_of};
use crate::values::*;

pub const SUPERUSER: &str = "root";

pub fn policy(stream_subscribers: u32, work_per_entry: u32) -> Policy {
    Policy { stream_subscribers, work_per_entry, ..Policy::default() }
}

/// A message as its client sees it: content, QoS, RETAIN and Subscription Identifiers.
pub type Seen = (String, QoS, bool, Vec<u32>);

pub struct Rig {
    pub version: u16,
    pub delivery_policy: DeliveryPolicy,
    pub account_policy: AccountPolicy,
    /// Whether every entry is followed by the checks, which visit the whole state.
    pub checks_entries: bool,
    /// The first broken invariant under version 3, which does not keep them all.
    pub violation: Option<Violation>,
    pub store: Store,
    pub node: Node,
    pub process: Process,
    pub now: Millis,
    pub limits: Limits,
    pub policy: Policy,
    /// The open connections, by Client Identifier.
    pub connections: BTreeMap<String, ConnectionId>,
    /// The messages for clean sessions.
    pub direct: Vec<String>,
    /// Copies that were reported as dropped from full queues.
    pub overflows: u64,
    /// The most effects that one entry has had.
    pub effects_max: usize,
    /// The most identifiers that one entry has released.
    pub releases_max: usize,
    /// The traces of discarded messages, and of refusals: the queue's name and the cause.
    pub discards: BTreeMap<(String, &'static str), u64>,
    pub refusals: Vec<(String, &'static str)>,
    pub rerouted: Vec<SessionId>,
    pub log: Vec<u8>,
    pub events: Vec<Event>,
}

impl Rig {
    pub fn new(policy: Policy, limits: Limits) -> Self {
        Self::with_version(3, policy, limits)
    }

    pub fn with_version(version: u16, policy: Policy, limits: Limits) -> Self {
        let process = Process { node: 1, boot: 1 };
        let mut rig = Self {
            version,
            delivery_policy: DeliveryPolicy::default(),
            account_policy: AccountPolicy::default(),
            checks_entries: true,
            violation: None,
            store: Store::default(),
            node: node(process),
            process,
            now: 1_000_000,
            limits,
            policy: policy.clone(),
            connections: BTreeMap::new(),
            direct: Vec::new(),
            overflows: 0,
            effects_max: 0,
            releases_max: 0,
            discards: BTreeMap::new(),
            refusals: Vec::new(),
            rerouted: Vec::new(),
            log: Vec::new(),
            events: Vec::new(),
        };
        rig.commit(vec![Change::Configure(Box::new(policy))]);
        rig.settle();
        rig
    }

    pub fn state(&self) -> &State {
        &self.store.state
    }

    pub fn commit(&mut self, changes: Vec<Change>) {
        let entry = VersionedEntry {
            version: self.version,
            leader: self.process,
            time: self.now,
            limits: self.limits,
            changes,
        };
        let bytes = entry.encode(GROUP).unwrap();
        let applied = self.store.state.apply_encoded(self.state().applied() + 1, GROUP, &bytes).unwrap();
        self.log.extend(bytes);
        self.rerouted.extend(&applied.rerouted);
        self.store.take(&applied.effects);
        self.effects_max = self.effects_max.max(applied.effects.addressed.len());
        self.direct.extend(applied.effects.wills.iter().map(|message| text_of(&message.content)));
        self.releases_max = self.releases_max.max(applied.effects.released.len());
        for (_, notice) in &applied.stream_notices {
            let trace = |discard: &Discard| (discard.name.to_string(), discard.cause.as_str());
            match notice {
                StreamNotice::Dropped(count, DropReason::QueueFull) => self.overflows += count,
                StreamNotice::Discarded(discard) => *self.discards.entry(trace(discard)).or_default() += discard.count,
                StreamNotice::Refused(_, refusal) => self.refusals.push(trace(refusal)),
                _ => {}
            }
        }
        for event in self.node.applied(&self.store.state, applied.effects.addressed) {
            match event {
                Event::Notice(Notice::Dropped(_, _, DropReason::QueueFull)) => self.overflows += 1,
                Event::Close(id, _) => self.connections.retain(|_, open| *open != id),
                Event::Reply(..) | Event::Refused(..) => self.events.push(event),
                _ => {}
            }
        }
        if self.checks_entries {
            self.check();
        }
    }

    pub fn check(&mut self) {
        let violation = self.state().check_invariants(&self.limits).err();
        assert!(self.version < 4 || violation.is_none(), "{violation:?}");
        self.violation = self.violation.take().or(violation);
        self.store = self.store.snapshot();
    }

    pub fn configure(&mut self, change: impl FnOnce(&mut DeliveryPolicy)) {
        change(&mut self.delivery_policy);
        if self.version >= 4 {
            self.commit(vec![Change::ConfigureDelivery(self.delivery_policy)]);
        }
    }

    pub fn limit_accounts(&mut self, change: impl FnOnce(&mut AccountPolicy)) {
        change(&mut self.account_policy);
        if self.version >= 5 {
            self.commit(vec![Change::ConfigureAccounts(self.account_policy)]);
        }
    }

    /// Commits what is pending, and returns whether there was anything.
    pub fn step(&mut self) -> bool {
        let changes = self.node.poll_changes(&self.store.state, 0, usize::MAX);
        let is_due = self.state().next_deadline().is_some_and(|at| at <= self.now);
        let has_work = !changes.is_empty() || is_due || self.state().has_work();
        if has_work {
            self.commit(changes.into_iter().chain(is_due.then(|| Record::Expire(500).into())).collect());
        }
        has_work
    }

    pub fn settle(&mut self) {
        assert!((0..100_000).any(|_| !self.step()), "the state does not settle");
    }

    pub fn advance(&mut self, millis: Millis) {
        self.now += millis;
        self.settle();
    }

    /// Starts a new process. Its first entry marks the old one down.
    pub fn crash(&mut self) {
        self.process.boot += 1;
        self.node = node(self.process);
        self.connections.clear();
    }

    pub fn connect(&mut self, attach: Attach, receive_max: u16) {
        let client = Client::new(receive_max.try_into().unwrap(), &*attach.owner.username == SUPERUSER);
        assert_eq!(self.try_connect(attach, client), Ok(()));
    }

    pub fn subscriber(&mut self, attach: Attach, filters: &[&str]) {
        let client_id = attach.client_id.clone();
        self.connect(attach, 100);
        for filter in filters {
            self.request(&client_id, Request::Subscribe(subscription(filter, Q2))).unwrap();
        }
    }

    pub fn disconnect(&mut self, client_id: &str) {
        self.node.detach(self.connections.remove(client_id).unwrap(), Detach::default());
        self.settle();
    }

    pub fn reply(&mut self) -> Result<Reply, Refusal> {
        self.settle();
        self.take_reply()
    }

    pub fn take_reply(&mut self) -> Result<Reply, Refusal> {
        let last = std::mem::take(&mut self.events).pop();
        let Some(Event::Reply(_, outcome)) = last else { panic!("{last:?}") };
        outcome
    }

    pub fn request(&mut self, client_id: &str, request: Request) -> Result<Reply, Refusal> {
        self.node.request(self.connections[client_id], request).unwrap();
        self.reply()
    }

    pub fn operate(&mut self, operation: Operation) -> Result<Reply, Refusal> {
        self.node.submit_operation(operation).unwrap();
        self.reply()
    }

    pub fn change_userid(&mut self, userid: &str, change: UseridChange) {
        assert_eq!(self.operate(Operation::ChangeUserid(userid.into(), Box::new(change))), Ok(Reply::Done));
    }

    /// Returns why a login is refused, if it is.
    pub fn try_connect(&mut self, attach: Attach, client: Client) -> Result<(), Refusal> {
        let client_id = attach.client_id.to_string();
        let claim = self.state().session(&client_id).map(|session| (session.attach_epoch, Claim::Resume));
        let id = self.node.connect(self.version, Attach { claim, ..attach }, None, client).unwrap();
        self.settle();
        match self.events.pop() {
            None => drop(self.connections.insert(client_id, id)),
            Some(Event::Refused(_, refusal)) => return Err(refusal),
            Some(other) => panic!("{other:?}"),
        }
        Ok(())
    }

    /// Publishes as a client does, without the reserve of a plugin's message.
    pub fn publish(&mut self, message: Message) -> Result<Reply, Refusal> {
        if !self.connections.contains_key("publisher") {
            self.connect(Attach { owner: Owner::default(), ..clean("publisher") }, 1);
        }
        self.request("publisher", Request::Publish(Box::new(message), None))
    }

    pub fn publish_numbers(&mut self, topic: &str, qos: QoS, numbers: std::ops::Range<usize>) {
        for number in numbers {
            self.publish(message(topic, qos, &number.to_string())).unwrap();
        }
    }

    /// Receives and acknowledges everything.
    pub fn receive(&mut self, client_id: &str) -> Vec<Seen> {
        let id = self.connections[client_id];
        let mut seen = Vec::new();
        loop {
            let state = &self.store.state;
            while let Some(packet) = self.node.poll_send(state, id, true) {
                let (delivery, packet_id) = match packet {
                    Outbound::Publish { delivery, packet_id, .. } => (delivery, packet_id),
                    // An exchange whose message the store has dropped still has to end.
                    Outbound::Release(packet_id) => {
                        assert!(self.node.settled(state, id, packet_id, QoS::ExactlyOnce).is_some());
                        continue;
                    }
                };
                let mut ids = delivery.subscription_ids().to_vec();
                ids.sort_unstable();
                // The driver discards a message that has expired in the window.
                if delivery.expires_at > self.now {
                    seen.push((self.store.text(&delivery), delivery.qos, delivery.retain, ids));
                }
                assert!(packet_id.is_none_or(|packet| self.node.settled(state, id, packet, delivery.qos).is_some()));
            }
            if !self.step() {
                return seen;
            }
        }
    }

    pub fn texts(&mut self, client_id: &str) -> Vec<String> {
        self.receive(client_id).into_iter().map(|(text, ..)| text).collect()
    }

    /// Restores a backup into an empty state.
    pub fn restored(&self) -> Self {
        self.restored_with(|_| {})
    }

    /// `meanwhile` runs before the end of the restore.
    pub fn restored_with(&self, meanwhile: impl FnOnce(&mut Self)) -> Self {
        let (items, mut extras) = self.store.state.snapshot().into_state().into_backup(self.now);
        let mut items: Vec<_> = items.iter().collect();
        let deliveries = items.iter_mut().flat_map(Saved::deliveries_mut);
        let deliveries = deliveries.chain(extras.iter_mut().flat_map(SavedExtra::deliveries_mut));
        let sizes: BTreeMap<_, _> = deliveries.map(|delivery| (delivery.payload, delivery.size)).collect();
        let content = |(id, size)| Saved::Content(id, size, self.store.payloads[&id].as_bytes().into());
        let items: Vec<_> = sizes.into_iter().map(content).chain(items).collect();
        let counts = (items.len() as u64, (items.len() + extras.len()) as u64);

        let mut rig = Self::with_version(self.version, self.policy.clone(), self.limits);
        rig.configure(|policy| *policy = self.delivery_policy);
        rig.limit_accounts(|policy| *policy = self.account_policy);
        if self.version >= 6 {
            let abandoned_after_secs = self.state().settings().abandoned_after_secs;
            rig.commit(vec![Change::ConfigureBackend(BackendPolicy { abandoned_after_secs })]);
        }
        if self.version >= 8 {
            rig.commit(vec![Change::ConfigureKeys(self.state().settings().idempotency_keys)]);
            // A new process has another random number.
            rig.process.boot = self.process.boot;
            rig.crash();
        }
        rig.violation.clone_from(&self.violation);
        rig.now = self.now;
        rig.checks_entries = self.checks_entries;
        let steps = (0..).zip(items).map(|(number, item)| Restore::Item(number, Some(item)));
        for step in [Restore::Begin].into_iter().chain(steps) {
            rig.node.submit(Command::Restore(Box::new(([1; 32], step)))).unwrap();
        }
        assert_eq!(rig.reply(), Ok(Reply::Done));
        for (number, extra) in (counts.0..).zip(extras) {
            assert_eq!(rig.operate(Operation::Restore(Box::new(([1; 32], number, extra)))), Ok(Reply::Done));
        }
        meanwhile(&mut rig);
        rig.node.submit(Command::Restore(Box::new(([1; 32], Restore::End(counts.1))))).unwrap();
        assert_eq!(rig.reply(), Ok(Reply::Done));
        rig.check();
        rig.overflows = self.overflows;
        rig
    }
}

pub fn node(process: Process) -> Node {
    Node::new(process, NodeConfig { pending_bytes_max: 1 << 24, retry_millis: 1000 })
}
