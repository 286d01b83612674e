//! Mixes all features under tiny limits, with greedy and abandoned clients. The rig checks the invariants after each entry.
//!
//! `SIM_SEED` sets the first seed and `SIM_SEEDS` their number.

use std::collections::BTreeMap;

use ciqadamq_core::{ExchangeKind, QueueRequest, QueueSettings, Revision};
use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::rig::Rig;
use crate::rig::amqp::binding;
use crate::rig::chat::{chat_policy, device, worker};
use crate::values::*;

const TINY: Limits = Limits {
    queue_messages: 12,
    queue_bytes: 8000,
    store_messages: 160,
    store_bytes: 80_000,
    retained_per_user: 3,
    store_memory: MemoryLimit::None,
};
const FAIR: [&str; 3] = ["ann", "bob", "cy"];
/// A fair user has at most this many small messages waiting, which is below a sixteenth of the store.
const FAIR_MESSAGES: usize = 4;
const GREEDY_DEVICES: usize = 12;
const STEPS: usize = 250;

pub fn seeds() -> impl Iterator<Item = u64> {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let first = setting("SIM_SEED", 0);
    (first..first + setting("SIM_SEEDS", 6)).inspect(|seed| println!("SIM_SEED={seed} SIM_SEEDS=1"))
}

#[test]
fn under_drop_oldest_a_fair_user_loses_nothing_to_a_greedy_one() {
    let evicted: u64 = seeds().map(|seed| World::run(LATEST_VERSION, seed, Overflow::DropOldest).evicted).sum();
    assert!(evicted > 0, "the store was never full");
}

#[test]
fn under_refuse_a_fair_user_loses_nothing_to_a_greedy_one() {
    seeds().for_each(|seed| drop(World::run(LATEST_VERSION, seed, Overflow::Refuse)));
}

#[test]
fn the_check_finds_the_faults_of_version_3() {
    assert!(seeds().any(|seed| World::run(3, seed, Overflow::Refuse).rig.violation.is_some()));
}

struct World {
    rng: SmallRng,
    rig: Rig,
    /// The private messages that each fair user must still get.
    expected: BTreeMap<&'static str, Vec<String>>,
    /// The messages that the backend's group must still get.
    input: Vec<String>,
    /// The messages in the retry loop.
    jobs: u64,
    published: usize,
    greedy_login: u64,
    evicted: u64,
}

impl World {
    fn run(version: u16, seed: u64, overflow: Overflow) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut policy = chat_policy(overflow, 3);
        policy.work_per_entry = rng.random_range(2..50);
        policy.presence_grace_secs = rng.random_range(0..2);
        let mut rig = Rig::with_version(version, policy, TINY);
        rig.configure(|policy| {
            policy.affinity = rng.random_bool(0.5).then_some(Affinity::Topic);
            policy.delayed_per_user = 3;
            policy.push_wait_secs = rng.random_range(0..3);
            policy.push_per_device = rng.random();
        });
        rig.limit_accounts(|policy| {
            policy.account_bytes = 20_000;
            // The group then stays below a sixteenth of the store, at which the backend's share would close it.
            policy.input_messages = 4;
        });
        let mut world = Self {
            rng,
            rig,
            expected: BTreeMap::new(),
            input: Vec::new(),
            jobs: 0,
            published: 0,
            greedy_login: 1,
            evicted: 0,
        };
        world.populate();
        (0..STEPS).for_each(|_| world.step());
        FAIR.into_iter().for_each(|name| world.visit(name));
        world.serve_backend();
        world.evicted += world.rig.state().evicted();
        world
    }

    fn populate(&mut self) {
        self.rig.subscriber(worker("backend"), &["$share/g/in/+"]);
        self.rig.subscriber(worker("notifier"), &["$share/g/$events/#"]);
        self.rig.durable_queue("unread", "$events.presence.*");
        if self.rig.version >= 4 {
            self.rig.retry_loop();
            self.rig.exchange("relay", ExchangeKind::Topic);
            self.rig.link("amq.topic", "relay", "greedy.#");
            self.rig.ask("work", QueueRequest::bind(binding("relay", "jobs"))).unwrap();
        }
        for name in FAIR {
            self.rig.subscriber(device(name, name), &[name, "fanout/#"]);
        }
        for number in 0..10 {
            let name = format!("abandoned{number}");
            self.rig.subscriber(device(&name, &name), &[&name, "fanout/#"]);
            self.rig.disconnect(&name);
            self.rig.publish_numbers(&name, Q1, 0..6);
        }
    }

    fn step(&mut self) {
        let fair = *FAIR.choose(&mut self.rng).unwrap();
        match self.rng.random_range(0..100) {
            0..12 => self.send_to(fair),
            12..17 => self.visit(fair),
            17..23 => self.send_input(),
            23..26 => self.serve_backend(),
            26..36 => self.flood("fanout/x", 60),
            36..44 => self.visit_as_stranger(),
            44..47 => self.pass_time(),
            47 => {
                self.rig.crash();
                self.rig.settle();
            }
            48 => {
                self.evicted += self.rig.state().evicted();
                self.rig = self.rig.restored();
            }
            49..54 if self.rig.version >= 4 => self.retry_job(),
            _ => self.act_greedily(),
        }
        // A connection that acknowledged nothing would fill its window, which is more than a fair share.
        for name in FAIR {
            if self.rig.connections.contains_key(name) {
                self.visit(name);
            }
        }
    }

    fn text(&mut self) -> String {
        self.published += 1;
        format!("private {:05}", self.published)
    }

    fn send_to(&mut self, name: &'static str) {
        if self.expected.entry(name).or_default().len() == FAIR_MESSAGES {
            self.visit(name);
        }
        let text = self.text();
        match self.rig.publish(Message { expiry_secs: u32::MAX, ..message(name, Q1, &text) }) {
            Ok(_) => self.expected.entry(name).or_default().push(text),
            Err(refusal) => self.assert_may_refuse(refusal),
        }
    }

    #[track_caller]
    fn assert_may_refuse(&self, refusal: Refusal) {
        let state = self.rig.state();
        let largest: Vec<_> = state.largest_queues().map(|queue| (queue.is_backend, queue.load)).take(5).collect();
        let may_refuse = self.rig.version < 4 || self.rig.policy.overflow == Overflow::Refuse;
        assert!(may_refuse, "{refusal}: {:?} at {:?}, {largest:?}", self.rig.last_refusal(), state.charged());
    }

    /// A fair user fetches everything, and may then leave.
    fn visit(&mut self, name: &'static str) {
        if !self.rig.connections.contains_key(name) {
            self.rig.connect(device(name, name), 100);
        }
        let got: Vec<_> = self.rig.texts(name).into_iter().filter(|text| text.starts_with("private")).collect();
        let expected = self.expected.remove(name).unwrap_or_default();
        assert!(self.rig.version < 4 || got == expected, "{name} got {got:?} of {expected:?}");
        if self.rng.random_bool(0.3) {
            self.rig.disconnect(name);
        }
    }

    fn send_input(&mut self) {
        if self.input.len() == FAIR_MESSAGES {
            self.serve_backend();
        }
        let text = self.text();
        match self.rig.publish(Message { expiry_secs: u32::MAX, ..message("in/ann", Q1, &text) }) {
            Ok(_) => self.input.push(text),
            Err(refusal) => self.assert_may_refuse(refusal),
        }
    }

    fn serve_backend(&mut self) {
        for name in ["notifier", "backend"] {
            if !self.rig.connections.contains_key(name) {
                self.rig.connect(worker(name), 100);
            }
            let got = self.rig.texts(name);
            if name == "backend" {
                let got: Vec<_> = got.into_iter().filter(|text| text != "flood").collect();
                let expected = std::mem::take(&mut self.input);
                assert!(self.rig.version < 4 || got == expected, "the backend got {got:?} of {expected:?}");
            }
            if self.rng.random() {
                self.rig.disconnect(name);
            }
        }
    }

    /// A few jobs circle between two queues, and none of them is lost.
    fn retry_job(&mut self) {
        if self.jobs < FAIR_MESSAGES as u64 {
            match self.rig.send("relay", "jobs", "job") {
                Ok(_) => self.jobs += 1,
                Err(refusal) => self.assert_may_refuse(refusal),
            }
        }
        self.rig.reject_next("work");
        assert_eq!(self.rig.ready("work") + self.rig.ready("retry"), self.jobs);
    }

    /// Each visit leaves presence events in a queue that nobody reads.
    fn visit_as_stranger(&mut self) {
        for _ in 0..self.rng.random_range(1..6) {
            let name = self.text().replace(' ', "");
            self.rig.connect(Attach { owner: owner(&name, 1), ..clean(&name) }, 1);
            self.rig.disconnect(&name);
        }
    }

    /// Also publishes the Wills and the delayed messages that are due.
    fn pass_time(&mut self) {
        self.rig.advance(1100);
        while let Some((client_id, will)) = self.rig.node.poll_will(&self.rig.store.state) {
            let message = Some(Box::new(sized("greedy/0", "will", 1000)));
            self.rig.node.submit(Command::PublishWill { client_id, epoch: will.epoch, message }).unwrap();
            self.rig.reply().ok();
        }
        let state = self.rig.state();
        let due = state.delayed_after(None).take_while(|(delayed, _)| delayed.due_at <= self.rig.now);
        for (delayed, message) in due.map(|(delayed, topic)| (delayed, sized(topic, "later", 1000))).collect::<Vec<_>>()
        {
            self.rig.operate(Operation::PublishDelayed(delayed, Some(Box::new(message)))).ok();
        }
    }

    fn flood(&mut self, topic: &str, size_max: u32) {
        for _ in 0..self.rng.random_range(1..10) {
            let qos = *[Q0, Q1, Q1, Q2].choose(&mut self.rng).unwrap();
            let expiry_secs = *[2, 7200, 7200].choose(&mut self.rng).unwrap();
            let message = sized(topic, "flood", self.rng.random_range(1..size_max));
            self.rig.publish(Message { qos, expiry_secs, ..message }).ok();
        }
    }

    /// One user with many devices, none of which acknowledges anything.
    fn act_greedily(&mut self) {
        let number = self.rng.random_range(0..GREEDY_DEVICES);
        let name = format!("greedy{number}");
        let topic = format!("greedy/{number}");
        let owner = owner("greedy", self.greedy_login);
        let Some(&id) = self.rig.connections.get(&name) else {
            if self.rng.random_bool(0.3) {
                return self.flood(&topic, 1500);
            }
            // The next login waits for a Will that is due.
            self.pass_time();
            let will = will("will", 0).filter(|_| self.rng.random_bool(0.2));
            let attach = Attach { owner, will, ..device(&name, "greedy") };
            self.rig.connect(attach, 100);
            self.pass_time();
            self.request(&name, Request::Subscribe(subscription(&topic, Q2)));
            return self.request(&name, Request::Subscribe(subscription("fanout/#", Q2)));
        };
        match self.rng.random_range(0..100) {
            0..40 => self.flood(&topic, 1500),
            40..50 => self.flood_backend(&name),
            50..70 => {
                let filters = ["greedy/#", "greedy/retained/+", "$share/g/greedy/+", "other"];
                let subscription = subscription(filters.choose(&mut self.rng).unwrap(), Q1);
                let is_new = self.rng.random_bool(0.6);
                self.request(
                    &name,
                    if is_new { Request::Subscribe(subscription) } else { Request::Unsubscribe(subscription.key) },
                );
            }
            70..76 => {
                let retain = Retain::Set { expiry_secs: 60, owner: Some(owner) };
                self.rig.publish(Message { retain, ..sized(&format!("greedy/retained/{number}"), "x", 1000) }).ok();
            }
            76..82 => {
                self.rig.node.delay(id, sized(&topic, "later", 1000), self.rng.random_range(1..20), None).unwrap();
                self.rig.reply().ok();
            }
            82..88 => self.bind_exclusive_queue(&name),
            95 if self.rig.version >= 7 => {
                self.rig.change_userid("greedy", UseridChange::Erase { shared_filters: Vec::new() });
                assert_eq!(self.rig.state().sessions_with_userid("greedy").count(), 0);
            }
            88..96 => {
                self.rig.connections.remove(&name);
                self.rig.node.detach(id, Detach { truncate: self.rng.random(), ..LOST });
                self.rig.settle();
            }
            96..99 => drop(self.rig.operate(Operation::Purge(self.rig.state().session(&name).unwrap().handle()))),
            _ => {
                self.greedy_login += 1;
                let before = Revision(self.greedy_login);
                self.rig
                    .node
                    .submit(Command::Revoke { username: "greedy".into(), before, clear_retained: true })
                    .unwrap();
                self.rig.reply().unwrap();
            }
        }
    }

    fn flood_backend(&mut self, name: &str) {
        for _ in 0..self.rng.random_range(1..10) {
            let qos = *[Q0, Q1].choose(&mut self.rng).unwrap();
            self.request(name, Request::Publish(Box::new(Message { qos, ..sized("in/greedy", "flood", 500) }), None));
        }
    }

    /// A full store may have closed the connection.
    fn request(&mut self, name: &str, request: Request) {
        if self.rig.connections.contains_key(name) {
            self.rig.request(name, request).ok();
        }
    }

    fn bind_exclusive_queue(&mut self, name: &str) {
        let settings = QueueSettings { is_exclusive: true, ..QueueSettings::default() };
        let source = if self.rig.version >= 4 && self.rng.random() { "relay" } else { "amq.topic" };
        for request in
            [QueueRequest::Declare(settings), QueueRequest::bind(binding(source, "greedy.#")), QueueRequest::Get]
        {
            let Some(&id) = self.rig.connections.get(name) else { return };
            self.rig.node.request_queue(id, name, request).unwrap();
            self.rig.reply().ok();
        }
    }
}
