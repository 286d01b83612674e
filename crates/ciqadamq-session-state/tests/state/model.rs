//! Runs random clients against a model that has one unlimited queue for each session, and no stream, budget or eviction.
//!
//! `SIM_SEED` sets the first seed and `SIM_SEEDS` their number.

use std::collections::BTreeMap;

use ciqadamq_core::filter_matches;
use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use crate::rig::{Rig, Seen, policy};
use crate::values::*;

const CLIENTS: [&str; 5] = ["a", "b", "c", "d", "publisher"];
const FILTERS: [&str; 5] = ["#", "x/#", "x/+", "x/1", "y"];
const TOPICS: [&str; 4] = ["x/1", "x/2", "y", "z"];
const STEPS: usize = 150;

#[test]
fn clients_cannot_tell_streams_and_budgets_from_private_queues() {
    assert_eq!(run_seeds(LIMITS, Overflow::Refuse), 0);
}

#[test]
fn a_full_store_drops_only_what_it_reports() {
    assert!(run_seeds(Limits { store_messages: 8, ..LIMITS }, Overflow::DropOldest) > 0);
}

#[test]
fn full_queues_drop_only_what_they_report() {
    assert!(run_seeds(Limits { queue_messages: 3, queue_bytes: 2000, ..LIMITS }, Overflow::Refuse) > 0);
}

/// Returns the number of copies that were lost.
fn run_seeds(limits: Limits, overflow: Overflow) -> u64 {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let first = setting("SIM_SEED", 0);
    let run = |seed| (3..=LATEST_VERSION).map(|version| World::run(version, seed, limits, overflow)).sum::<u64>();
    let seeds = first..first + setting("SIM_SEEDS", 40);
    seeds.inspect(|seed| println!("SIM_SEED={seed} SIM_SEEDS=1")).map(run).sum()
}

#[derive(Default)]
struct Client {
    subscriptions: BTreeMap<&'static str, Options>,
    /// The expected copies, each with the time at which it expires.
    queue: Vec<(Seen, Millis)>,
}

struct World {
    rng: SmallRng,
    rig: Rig,
    clients: BTreeMap<&'static str, Client>,
    /// Without limits, subscriptions overlap. With them, one reported drop must stand for one copy.
    is_limited: bool,
    published: usize,
    lost: u64,
}

impl World {
    fn run(version: u16, seed: u64, limits: Limits, overflow: Overflow) -> u64 {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut policy = policy(rng.random_range(1..4), rng.random_range(1..8));
        policy.overflow = overflow;
        let rig = Rig::with_version(version, policy, limits);
        let mut world =
            Self { rng, rig, clients: BTreeMap::new(), is_limited: limits != LIMITS, published: 0, lost: 0 };
        (0..STEPS).for_each(|_| world.step());
        for client in CLIENTS {
            world.connect(client, false);
            world.receive(client);
        }
        assert_eq!(world.lost, world.rig.overflows, "lost and reported");
        let state = world.rig.state();
        assert_eq!((state.usage().messages, state.queued_in_streams()), (0, 0), "messages have leaked");
        world.lost
    }

    fn step(&mut self) {
        let client = *CLIENTS.choose(&mut self.rng).unwrap();
        let is_online = self.rig.connections.contains_key(client);
        match self.rng.random_range(0..100) {
            0..40 => (0..self.rng.random_range(1..4)).for_each(|_| self.publish()),
            40..55 if is_online => self.subscribe(client),
            55..60 if is_online => self.unsubscribe(client),
            60..72 if is_online => self.receive(client),
            72..84 if is_online => self.rig.disconnect(client),
            84..88 => self.rig.advance(700),
            88..90 => {
                self.receive_all();
                self.rig.crash();
                self.rig.settle();
            }
            90..93 => {
                self.receive_all();
                self.rig = self.rig.restored();
            }
            93 if !self.is_limited => self.connect(client, true),
            _ if !is_online => self.connect(client, false),
            _ => {}
        }
    }

    fn connect(&mut self, client: &'static str, clean_start: bool) {
        if self.rig.connections.contains_key(client) && !clean_start {
            return;
        }
        let window = self.rng.random_range(1..4).try_into().unwrap();
        self.rig.connect(Attach { window, clean_start, ..persistent(client) }, 100);
        if clean_start {
            self.clients.remove(client);
        }
        self.clients.entry(client).or_default();
    }

    fn subscribe(&mut self, client: &'static str) {
        let filter = *if self.is_limited { &FILTERS[3..] } else { &FILTERS }.choose(&mut self.rng).unwrap();
        let options = Options {
            qos: *[Q0, Q1, Q2].choose(&mut self.rng).unwrap(),
            is_v5: self.rng.random(),
            no_local: !self.is_limited && self.rng.random(),
            retain_as_published: self.rng.random(),
            id: self.rng.random_range(0..3).try_into().ok(),
            ..Options::default()
        };
        self.rig.request(client, Request::Subscribe(Subscription { options, ..subscription(filter, Q0) })).unwrap();
        self.clients.get_mut(client).unwrap().subscriptions.insert(filter, options);
    }

    fn unsubscribe(&mut self, client: &'static str) {
        let filter = *FILTERS.choose(&mut self.rng).unwrap();
        self.rig.request(client, Request::Unsubscribe(subscription(filter, Q0).key)).unwrap();
        self.clients.get_mut(client).unwrap().subscriptions.remove(filter);
    }

    fn publish(&mut self) {
        self.connect("publisher", false);
        self.published += 1;
        let topic = *TOPICS.choose(&mut self.rng).unwrap();
        let qos = *[Q0, Q1, Q2].choose(&mut self.rng).unwrap();
        let text = format!("{:04}", self.published);
        let is_flagged: bool = self.rng.random();
        let expiry_secs = if !self.is_limited && self.rng.random_bool(0.3) { 1 } else { 7200 };
        let retain = if is_flagged { Retain::FlagOnly } else { Retain::No };
        if self.rig.publish(Message { expiry_secs, retain, ..message(topic, qos, &text) }) == Err(Refusal::StoreFull) {
            return;
        }
        let expires_at = self.rig.now + Millis::from(expiry_secs) * 1000;
        for (name, client) in &mut self.clients {
            let matching = client.subscriptions.iter().filter(|(filter, options)| {
                filter_matches(filter, topic) && !(options.no_local && *name == "publisher")
            });
            let (merged, single): (Vec<Options>, _) =
                matching.map(|(_, options)| *options).partition(|options| options.is_v5);
            for copy in single.chunks(1).chain([&merged[..]]).filter(|copy| !copy.is_empty()) {
                let granted = copy.iter().map(|options| options.qos).max().unwrap();
                let keeps_flag = copy.iter().any(|options| options.retain_as_published);
                let mut ids: Vec<u32> = copy.iter().filter_map(|options| options.id).map(u32::from).collect();
                ids.sort_unstable();
                client.queue.push(((text.clone(), qos.min(granted), is_flagged && keeps_flag, ids), expires_at));
            }
        }
    }

    /// Call this before a crash, which may lose the QoS 0 messages in a window.
    fn receive_all(&mut self) {
        for client in CLIENTS {
            if self.rig.connections.contains_key(client) {
                self.receive(client);
            }
        }
    }

    fn receive(&mut self, client: &'static str) {
        let mut seen = self.rig.receive(client);
        assert!(seen.is_sorted_by_key(|(text, ..)| text), "out of order for {client}: {seen:?}");
        let queue = std::mem::take(&mut self.clients.get_mut(client).unwrap().queue);
        let mut expected: Vec<Seen> =
            queue.into_iter().filter(|(_, at)| *at > self.rig.now).map(|(copy, _)| copy).collect();
        // The copies of one message have no order.
        seen.sort();
        expected.sort();
        if self.is_limited {
            self.lost += (expected.len() - seen.len()) as u64;
            expected.retain(|copy| seen.contains(copy));
        }
        assert_eq!(seen, expected, "for {client}");
    }
}
