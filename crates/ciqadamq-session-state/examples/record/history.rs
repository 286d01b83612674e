//! Writes random entries as a leader would, and applies them to learn what the next ones may refer to.

use std::collections::BTreeMap;

use ciqadamq_session_state::{
    AccountPolicy, Affinity, Applied, BackendPolicy, Blob, Change, Command, DeliveryPolicy, Identities, Limits, Millis,
    NodeId, Operation, Overflow, Policy, Process, Record, State, VersionedEntry,
};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::recording::{self, GROUP, REVIEW_INTERVAL, Review, Step};

pub const NODES: NodeId = 3;
/// Limits that nothing reaches.
pub const UNLIMITED: Limits = Limits {
    queue_messages: 100_000,
    queue_bytes: 1 << 40,
    store_messages: 0,
    store_bytes: 0,
    retained_per_user: 0,
    store_memory: ciqadamq_session_state::MemoryLimit::None,
};

pub struct History {
    pub steps: Vec<Step>,
    reviews: Vec<Review>,
    pub state: State,
    /// The result of the last entry.
    pub applied: Applied,
    pub version: u16,
    pub now: Millis,
    pub rng: SmallRng,
    pub limits: Limits,
    /// The part of the clients' steps that use AMQP. It differs between logs, so that some go deep into one protocol.
    amqp_share: f64,
    /// The boot of each node's process, and its last sequence number.
    processes: BTreeMap<NodeId, (u64, u64)>,
    /// The changes of the next entry.
    pub changes: Vec<Change>,
    /// The payloads that random steps have declared unreadable.
    pub damaged: u64,
}

impl History {
    /// The first entry only puts the version in force.
    pub fn new(version: u16, seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut history = Self {
            steps: Vec::new(),
            reviews: Vec::new(),
            state: State::default(),
            applied: Applied::default(),
            version,
            now: 1_000_000,
            limits: random_limits(&mut rng),
            amqp_share: [0.05, 0.3, 0.5, 0.8][rng.random_range(0..4)],
            rng,
            processes: BTreeMap::new(),
            changes: Vec::new(),
            damaged: 0,
        };
        history.commit();
        (1..=NODES).for_each(|node| history.restart(node));
        history.upgrade(version);
        history
    }

    pub fn upgrade(&mut self, version: u16) {
        self.version = version;
        self.configure();
        self.commit();
    }

    pub fn run(&mut self, entries: usize) {
        for _ in 0..entries {
            for _ in 0..self.rng.random_range(1..5) {
                self.act();
            }
            if self.rng.random_bool(0.4) {
                self.resolve_referrals();
            }
            if self.state.next_deadline().is_some_and(|at| at <= self.now) {
                let limit = self.pick(&[1, 500, 500]);
                self.changes.push(Record::Expire(limit).into());
            }
            self.commit();
            self.now += self.pick(&[0, 0, 0, 0, 1, 20, 20, 100, 300, 1500, -50]);
        }
    }

    /// Passes the deadlines of revocations, and then those of the last-seen times.
    pub fn age(&mut self) {
        const HOUR: Millis = 3_600_000;
        for pause in [2 * HOUR, 100 * 24 * HOUR] {
            self.now += pause;
            self.run(10);
        }
    }

    pub fn commit(&mut self) {
        let changes = std::mem::take(&mut self.changes);
        let leader = self.process(1);
        let mut entry = VersionedEntry { version: self.version, leader, time: self.now, limits: self.limits, changes };
        // An entry that was encoded before an upgrade may follow it.
        let is_older = self.version > 1 && self.state.version() == self.version && self.rng.random_bool(0.05);
        entry.version -= u16::from(is_older);
        let bytes = entry.encode(GROUP).or_else(|_| VersionedEntry { version: self.version, ..entry }.encode(GROUP));
        let entry = Blob(bytes.expect("the version has these changes").into());
        let (checksums, applied) = recording::apply(&mut self.state, &entry);
        self.applied = applied;
        self.steps.push(Step { entry, checksums });
        if self.steps.len().is_multiple_of(REVIEW_INTERVAL) {
            self.reviews.push(recording::review(recording::copy_of(&self.state)));
        }
    }

    /// The contents of the log's file.
    pub fn encode(mut self) -> postcard::Result<Vec<u8>> {
        if !self.steps.len().is_multiple_of(REVIEW_INTERVAL) {
            self.reviews.push(recording::review(recording::copy_of(&self.state)));
        }
        postcard::to_stdvec(&(self.steps, self.reviews))
    }

    pub fn propose(&mut self, command: Command) {
        let node = self.rng.random_range(1..=NODES);
        self.propose_from(node, command, Identities::default());
    }

    pub fn propose_from(&mut self, node: NodeId, command: Command, identities: Identities) {
        let (process, sequence) = self.next_sequence(node);
        self.changes.push(Change::Record(Record::Proposal { process, sequence, command }, identities));
    }

    /// Does nothing if the version lacks the operation.
    pub fn operate(&mut self, operation: Operation) {
        if operation.version() <= self.version {
            let node = self.rng.random_range(1..=NODES);
            let (process, sequence) = self.next_sequence(node);
            self.changes.push(Change::Operation { process, sequence, identities: Identities::default(), operation });
        }
    }

    pub fn pick<T: Clone>(&mut self, values: &[T]) -> T {
        values[self.rng.random_range(0..values.len())].clone()
    }

    pub fn pick_any<T: Clone>(&mut self, values: Vec<T>) -> Option<T> {
        (!values.is_empty()).then(|| self.pick(&values))
    }

    pub fn maybe<T: Clone>(&mut self, probability: f64, values: &[T]) -> Option<T> {
        self.rng.random_bool(probability).then(|| self.pick(values))
    }

    fn act(&mut self) {
        let node = self.rng.random_range(1..=NODES);
        match self.rng.random_range(0..1000) {
            0..3 => self.restart(node),
            3..6 => self.changes.push(Record::NodeDown(self.process(node)).into()),
            6..30 => self.propose_from(node, Command::Rejoin, Identities::default()),
            30..32 => self.limits = random_limits(&mut self.rng),
            32..36 => self.configure(),
            36..39 if self.version >= 2 => {
                let damaged = self.pick_any(self.state.payloads().collect());
                self.damaged += u64::from(damaged.is_some());
                self.changes.push(Change::DropUnreadable(damaged.into_iter().collect()));
            }
            39..43 => self.changes.extend(self.changes.last().cloned()),
            43..65 if self.version >= 7 => self.change_group(),
            65..75 if self.version >= 7 => self.change_userid(),
            75..200 if self.version >= 8 => self.use_work_queue(),
            200..204 if self.version >= 9 => self.operate(Operation::RenewEpochs),
            _ if self.version >= 3 && self.rng.random_bool(self.amqp_share) => self.use_amqp(),
            _ => self.use_mqtt(),
        }
    }

    pub fn restart(&mut self, node: NodeId) {
        let replaces = self.processes.get(&node).map(|(boot, _)| *boot);
        self.processes.insert(node, (replaces.unwrap_or(0) + 1, 0));
        self.changes.push(Record::Join { process: self.process(node), replaces }.into());
    }

    fn configure(&mut self) {
        if self.version >= 3 {
            let policy = Policy {
                overflow: self.pick(&[Overflow::Refuse, Overflow::DropOldest]),
                stream_subscribers: self.pick(&[2, 3, 256]),
                work_per_entry: self.pick(&[3, 20, 2000]),
                presence_grace_secs: self.pick(&[0, 0, 1]),
                message_expiry_secs: self.pick(&[5, 30, u32::MAX]),
                fanout_prefixes: vec!["f".into()],
            };
            self.changes.push(Change::Configure(Box::new(policy)));
        }
        if self.version >= 4 {
            let policy = DeliveryPolicy {
                affinity: self.maybe(0.5, &[Affinity::Topic, Affinity::Publisher]),
                delayed_per_user: self.pick(&[0, 2]),
                push_wait_secs: self.pick(&[0, 1]),
                push_per_device: self.rng.random(),
                event_bytes: self.pick(&[0, 4000]),
            };
            self.changes.push(Change::ConfigureDelivery(policy));
        }
        if self.version >= 5 {
            let policy = AccountPolicy {
                account_bytes: self.pick(&[0, 0, 5000, 9000, 25_000]),
                input_messages: self.pick(&[0, 0, 2, 8]),
                input_bytes: self.pick(&[0, 0, 2000]),
                quorum_delivery_limit: self.maybe(0.5, &[0, 2]),
            };
            self.changes.push(Change::ConfigureAccounts(policy));
        }
        if self.version >= 6 {
            let policy = BackendPolicy { abandoned_after_secs: self.pick(&[0, 1, 1, 5, 3600]) };
            self.changes.push(Change::ConfigureBackend(policy));
        }
        if self.version >= 8 {
            let keys = self.pick(&[0, 3, 100, 100]);
            self.changes.push(Change::ConfigureKeys(keys));
        }
    }

    pub fn process(&self, node: NodeId) -> Process {
        Process { node, boot: self.processes.get(&node).map_or(0, |(boot, _)| *boot) }
    }

    fn next_sequence(&mut self, node: NodeId) -> (Process, u64) {
        let (boot, sequence) = self.processes.entry(node).or_default();
        *sequence += 1;
        (Process { node, boot: *boot }, *sequence)
    }
}

/// Builds a value whose fields are private from a tuple of these fields.
pub fn from_fields<T: DeserializeOwned>(fields: impl Serialize) -> T {
    let bytes = postcard::to_stdvec(&fields).expect("the fields can be encoded");
    postcard::from_bytes(&bytes).expect("the fields are those of the type")
}

fn random_limits(rng: &mut SmallRng) -> Limits {
    let mut pick = |values: &[u64]| values[rng.random_range(0..values.len())];
    Limits {
        queue_messages: pick(&[2, 5, 20]) as u32,
        queue_bytes: pick(&[0, 3000, 100_000]),
        store_messages: pick(&[0, 16, 32, 64, 160]),
        store_bytes: pick(&[0, 0, 4000, 8000, 20_000, 60_000]),
        retained_per_user: pick(&[0, 1, 3]) as u32,
        store_memory: ciqadamq_session_state::MemoryLimit::None,
    }
}
