//! Runs random commands between the entries of replays, against a model that replays at once.
//!
//! `SIM_SEED` sets the first seed and `SIM_SEEDS` their number.

use std::collections::{BTreeMap, BTreeSet};

use ciqadamq_core::filter_matches;
use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::{kept, topic_of};
use crate::rig::chat::{ROOMY, device};
use crate::rig::{Rig, policy};
use crate::values::*;

const CLIENTS: [&str; 3] = ["ann", "bob", "eve"];
const FILTERS: [&str; 4] = ["news/#", "news/+/text", "news/+/none", "news/000001/text"];
const TOPICS: usize = 24;
const STEPS: usize = 120;

#[test]
fn clients_get_their_retained_messages_ahead_of_newer_ones_whatever_happens_meanwhile() {
    let setting = |name, default: u64| std::env::var(name).map_or(default, |value| value.parse().unwrap());
    let first = setting("SIM_SEED", 0);
    let mut overtaken = 0;
    for seed in first..first + setting("SIM_SEEDS", 40) {
        println!("SIM_SEED={seed} SIM_SEEDS=1");
        overtaken += World::run(seed);
    }
    assert!(overtaken > 0, "no topic has changed during a replay");
}

struct Expected {
    text: String,
    /// The topic, if this is a copy of a Retained Message.
    replayed: Option<String>,
    /// Whether the topic has changed during the replay, which may then leave it out.
    is_overtaken: bool,
}

#[derive(Default)]
struct Client {
    filters: BTreeSet<&'static str>,
    queue: Vec<Expected>,
    /// The messages before this position belong to replays that have ended.
    settled: usize,
}

struct World {
    rng: SmallRng,
    rig: Rig,
    clients: BTreeMap<&'static str, Client>,
    retained: BTreeMap<String, String>,
    published: usize,
    overtaken: usize,
}

impl World {
    /// Returns the number of Retained Messages that a change has overtaken.
    fn run(seed: u64) -> usize {
        let mut rng = SmallRng::seed_from_u64(seed);
        let rig = Rig::with_version(10, policy(rng.random_range(1..5), rng.random_range(1..4)), ROOMY);
        let (clients, retained) = Default::default();
        let mut world = Self { rng, rig, clients, retained, published: 0, overtaken: 0 };
        CLIENTS.into_iter().for_each(|client| world.connect(client, true));
        (0..TOPICS).for_each(|number| world.publish(number, true));
        (0..STEPS).for_each(|_| world.step());
        for client in CLIENTS {
            world.connect(client, false);
            world.receive(client);
        }
        let state = world.rig.state();
        assert_eq!(
            (state.charged().bytes, state.usage().messages),
            (state.usage().bytes, TOPICS as u64),
            "copies have leaked"
        );
        assert_eq!(world.rig.overflows, 0);
        world.overtaken
    }

    fn step(&mut self) {
        let client = *CLIENTS.choose(&mut self.rng).unwrap();
        let filter = *FILTERS.choose(&mut self.rng).unwrap();
        let topic = self.rng.random_range(0..TOPICS);
        let is_online = self.rig.connections.contains_key(client);
        match self.rng.random_range(0..100) {
            0..25 => self.publish(topic, false),
            25..45 => self.publish(topic, true),
            45..65 if is_online => self.subscribe(client, filter),
            65..72 if is_online => {
                self.propose(client, Request::Unsubscribe(subscription(filter, Q1).key));
                self.clients.get_mut(client).unwrap().filters.remove(filter);
            }
            72..78 if is_online => self.receive(client),
            78..82 if is_online => {
                self.rig.node.detach(self.rig.connections.remove(client).unwrap(), Detach::default());
                self.rig.step();
            }
            82 => {
                self.rig.crash();
                self.rig.step();
            }
            83 => self.rig = self.rig.restored(),
            84 => self.connect(client, true),
            85..95 => self.connect(client, false),
            _ => drop(self.rig.step()),
        }
    }

    fn connect(&mut self, client: &'static str, clean_start: bool) {
        let window = self.rng.random_range(1..4).try_into().unwrap();
        self.rig.connect(Attach { window, clean_start, ..device(client, client) }, 100);
        if clean_start {
            self.clients.insert(client, Client::default());
        }
    }

    fn propose(&mut self, client: &str, request: Request) {
        self.rig.node.request(self.rig.connections[client], request).unwrap();
        self.rig.step();
        self.rig.take_reply().unwrap();
    }

    fn subscribe(&mut self, name: &'static str, filter: &'static str) {
        self.note_ended_replays();
        self.propose(name, Request::Subscribe(subscription(filter, Q1)));
        let client = self.clients.get_mut(name).unwrap();
        client.filters.insert(filter);
        for (topic, text) in self.retained.iter().filter(|(topic, _)| filter_matches(filter, topic)) {
            client.queue.push(Expected { text: text.clone(), replayed: Some(topic.clone()), is_overtaken: false });
        }
    }

    fn publish(&mut self, number: usize, is_retained: bool) {
        self.note_ended_replays();
        self.published += 1;
        let (topic, text) = (topic_of(number), self.published.to_string());
        self.rig.publish_at_once([if is_retained { kept(&topic, &text) } else { message(&topic, Q1, &text) }]);
        if is_retained {
            self.retained.insert(topic.clone(), text.clone());
        }
        for client in self.clients.values_mut() {
            for expected in client.queue[client.settled..].iter_mut().filter(|_| is_retained) {
                expected.is_overtaken |= expected.replayed.as_ref() == Some(&topic);
            }
            if client.filters.iter().any(|filter| filter_matches(filter, &topic)) {
                client.queue.push(Expected { text: text.clone(), replayed: None, is_overtaken: false });
            }
        }
    }

    fn note_ended_replays(&mut self) {
        for (_, client) in self.clients.iter_mut().filter(|(name, _)| !self.rig.is_replaying_to(name)) {
            client.settled = client.queue.len();
        }
    }

    fn receive(&mut self, name: &'static str) {
        let mut seen = self.rig.receive(name).into_iter().map(|(text, _, retain, _)| (text, retain)).peekable();
        let client = self.clients.get_mut(name).unwrap();
        client.settled = 0;
        for Expected { text, replayed, is_overtaken } in client.queue.drain(..) {
            let expected = (text, replayed.is_some());
            if seen.next_if_eq(&expected).is_none() {
                assert!(is_overtaken, "{name} has got {:?} instead of {expected:?}", seen.peek());
                self.overtaken += 1;
            }
        }
        assert_eq!(seen.next(), None, "for {name}");
    }
}
