//! Workers come, hang and fail at random, and a declared group loses none of its messages.
//!
//! `SIM_SEED` sets the first seed and `SIM_SEEDS` their number.

use std::collections::BTreeSet;

use ciqadamq_core::Revision;
use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::{SHARED, key};
use crate::greed::seeds;
use crate::rig::chat::{ROOMY, chat_policy, device, worker};
use crate::rig::{Rig, SUPERUSER};
use crate::values::*;

const WORKERS: [&str; 3] = ["a", "b", "c"];
const STEPS: usize = 300;

#[test]
fn every_accepted_message_reaches_a_trusted_worker() {
    for seed in seeds() {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.revoke();
        world.join("a");
        world.work("a");
        assert!(world.published > 0);
        assert_eq!(world.unprocessed, BTreeSet::new());
    }
}

struct World {
    rng: SmallRng,
    rig: Rig,
    /// The workers' current login revision.
    login: u64,
    published: usize,
    unprocessed: BTreeSet<String>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut policy = chat_policy(Overflow::DropOldest, 256);
        policy.message_expiry_secs = 60;
        policy.work_per_entry = rng.random_range(2..50);
        let mut rig = Rig::with_version(LATEST_VERSION, policy, Limits { queue_messages: 4, ..ROOMY });
        let affinity = [None, Some(Affinity::Topic), Some(Affinity::Publisher)][seed as usize % 3];
        rig.configure(|policy| policy.affinity = affinity);
        rig.declare_group(|_| {}).unwrap();
        Self { rng, rig, login: 1, published: 0, unprocessed: BTreeSet::new() }
    }

    fn step(&mut self) {
        let name = *WORKERS.choose(&mut self.rng).unwrap();
        let is_connected = self.rig.connections.contains_key(name);
        match self.rng.random_range(0..100) {
            0..45 => self.publish(),
            45..50 => self.rig.advance(HOUR),
            50..52 => self.revoke(),
            52 => self.rig.change_userid(SUPERUSER, UseridChange::LogOut),
            53 => self.rig.change_userid(SUPERUSER, UseridChange::Erase { shared_filters: Vec::new() }),
            54..56 => {
                self.rig.crash();
                self.rig.settle();
            }
            56..58 => self.rig = self.rig.restored(),
            58..62 => self.intrude(name),
            _ if !is_connected => self.join(name),
            62..70 => self.work(name),
            70..85 => drop(self.rig.take_without_acknowledging(name)),
            85..90 => drop(self.rig.request(name, Request::Unsubscribe(key(SHARED)))),
            _ => self.rig.disconnect(name),
        }
    }

    /// Names a member for some messages, as the driver does under a strategy with affinity.
    fn publish(&mut self) {
        let group = self.rig.state().share(&key(SHARED)).unwrap();
        let online: Vec<_> = self.rig.state().online_members(group).map(|member| (group, member.session)).collect();
        let members = online.choose(&mut self.rng).copied().filter(|_| self.rng.random()).into_iter().collect();
        let qos = *[Q1, Q2].choose(&mut self.rng).unwrap();
        self.published += 1;
        let text = self.published.to_string();
        self.rig.publish(Message { qos, members, ..lasting("in", &text) }).unwrap();
        self.unprocessed.insert(text);
    }

    fn join(&mut self, name: &str) {
        let attach = Attach {
            owner: owner(SUPERUSER, self.login),
            clean_start: self.rng.random_bool(0.3),
            expiry_secs: *[0, 60, u32::MAX].choose(&mut self.rng).unwrap(),
            window: self.rng.random_range(1..5).try_into().unwrap(),
            ..worker(name)
        };
        self.rig.subscriber(attach, &[SHARED]);
    }

    fn work(&mut self, name: &str) {
        self.rig.texts(name).iter().for_each(|text| _ = self.unprocessed.remove(text));
    }

    fn revoke(&mut self) {
        self.login += 1;
        let revoke =
            Command::Revoke { username: SUPERUSER.into(), before: Revision(self.login), clear_retained: false };
        self.rig.node.submit(revoke).unwrap();
        self.rig.reply().unwrap();
    }

    /// An ordinary user resumes a worker's session, and tries to join. It may only complete QoS 2 exchanges.
    fn intrude(&mut self, name: &str) {
        let sent = self.rig.state().session(name).into_iter().flat_map(Session::in_flight);
        let begun: Vec<_> = sent.map(|(_, delivery)| self.rig.store.text(delivery)).collect();
        self.rig.connect(device(name, "ann"), 100);
        assert_eq!(self.rig.request(name, Request::Subscribe(subscription(SHARED, Q2))), Err(Refusal::MayNotJoin));
        for (text, qos, ..) in self.rig.receive(name) {
            assert!(qos == Q2 && begun.contains(&text), "{text} went to a user");
            self.unprocessed.remove(&text);
        }
        self.rig.disconnect(name);
    }
}
