//! The promise of docs/work-queues.md: a persistent device at QoS 2 gets each sender's messages once and in order.
//!
//! Each [`phone`] sends [`letter`]s to the work [`queue`] of three nodes, and the [`workers`] [`forward`] them with
//! idempotency keys. The seed chooses the order of the [`steps`], in which workers and nodes fail. The [`ledger`] knows
//! only what the phones have sent and got, so it can judge any backend. A second run has the HTTP [`example`], on
//! the site that the manual recommends. That site has batches if the seed is odd.
//!
//! A run has one round, and further ones until `CIQADAMQ_FAULTS_SECS` are over. `CIQADAMQ_FAULTS_WITHOUT` checks the
//! ledger itself: with the value `keys` or `work-queue`, the run lacks that part and must fail.

mod example;
mod forward;
mod ledger;
mod letter;
mod phone;
mod queue;
mod steps;
mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_tests::{BrokerOptions, Cluster, Random, Version, env_number};

use self::example::Example;
use self::forward::Forwarder;
use self::ledger::Ledger;
use self::phone::Phone;
use self::queue::Queue;
use self::steps::Step;
use self::workers::Workers;
use crate::actor::Node;
use crate::routing::Routing;
use crate::violations::Kind;

const CHAT_CONFIG: &str = include_str!("../../../configs/chat.toml");
/// With this seed, the MQTT workers have the routing plugin, which the recommended site lacks, and that site has batches.
const DEFAULT_SEED: u64 = 1;
/// Each has a phone that writes. The first has a second device, which only reads.
const PEOPLE: usize = 8;
/// The length of an offline session's queue. The ledger must balance before a device has this many letters due.
const QUEUE_MESSAGES: usize = 100;

#[test]
fn each_message_arrives_once_and_in_order_while_workers_and_nodes_fail() {
    let seed = seed();
    let routing = Routing::of_seed(seed);
    println!("seed {seed}, routing {routing:?}");
    let mut order = Random::new(seed);
    let options = BrokerOptions::new().set_all(CHAT_CONFIG).set("mqtt.max_mqueue_len", QUEUE_MESSAGES as i64);
    let run = Run::start(order.fork(), |ledger, random| {
        let cluster = Cluster::start(3, |_| routing.apply(options.clone()));
        let queue = Queue::declare(&cluster[1].rest, !runs_without("work-queue"));
        let forwarder = Forwarder { token: cluster[1].rest.token.clone(), has_keys: !runs_without("keys") };
        let workers = Workers::start(cluster[1].superuser("router"), forwarder, nodes(&cluster), ledger, random);
        (cluster, Mqtt { workers, queue })
    });
    run.take_rounds(|| steps::round(&mut order));
}

#[test]
fn the_http_example_delivers_once_and_in_order_while_the_recommended_site_fails() {
    let seed = seed();
    let has_batches = seed % 2 == 1;
    println!("seed {seed}, batches {has_batches}");
    let mut order = Random::new(seed);
    let run = Run::start(order.fork(), |_, _| Example::start_with_site(has_batches));
    run.take_rounds(|| example::faults::round(&mut order, has_batches));
}

fn seed() -> u64 {
    env_number("CIQADAMQ_FAULTS_SEED").unwrap_or(DEFAULT_SEED)
}

fn userids() -> Vec<String> {
    (0..PEOPLE).map(|number| format!("u{number}")).collect()
}

fn nodes(cluster: &Cluster) -> Vec<Node> {
    cluster.ids().map(|id| Node::of(id, &cluster[id])).collect()
}

fn runs_without(part: &str) -> bool {
    std::env::var("CIQADAMQ_FAULTS_WITHOUT").is_ok_and(|value| value == part)
}

/// What a step acts on. The clients come before the cluster, so that they are dropped first.
struct Run<B> {
    phones: Vec<Phone>,
    /// The second device of the first phone's user.
    tablet: Phone,
    backend: B,
    cluster: Cluster,
    ledger: Arc<Ledger>,
    random: Random,
}

/// The backend that speaks MQTT.
struct Mqtt {
    workers: Workers,
    queue: Queue,
}

impl<B> Run<B> {
    fn start(mut random: Random, start_servers: impl FnOnce(&Arc<Ledger>, Random) -> (Cluster, B)) -> Self {
        let ledger = Arc::new(Ledger::new());
        ledger.violations.begin_step("the site starts");
        let (cluster, backend) = start_servers(&ledger, random.fork());
        let nodes = nodes(&cluster);

        let accounts: Vec<_> = userids().iter().map(|userid| cluster[1].user(userid)).collect();
        let mut device = |account, name| {
            let version = *random.pick(&Version::COMMON);
            Phone::start(account, name, version, &nodes, &ledger, random.fork())
        };
        let phones = accounts.iter().map(|account| device(account, "phone")).collect();
        let tablet = device(&accounts[0], "tablet");
        let run = Self { phones, tablet, backend, cluster, ledger, random };
        run.wait_for_devices();
        run
    }

    fn take_rounds(mut self, mut next_round: impl FnMut() -> Vec<Step<B>>) {
        let end = Instant::now() + Duration::from_secs(env_number("CIQADAMQ_FAULTS_SECS").unwrap_or_default());
        loop {
            for (name, step) in next_round() {
                self.ledger.violations.begin_step(name);
                step(&mut self);
                self.settle();
            }
            if Instant::now() >= end {
                break;
            }
        }
        println!("{}", self.ledger.summary());
        self.ledger.violations.assert_none();
    }

    fn devices(&self) -> impl Iterator<Item = &Phone> {
        self.phones.iter().chain([&self.tablet])
    }

    /// Waits until all devices have followed their latest orders.
    fn wait_for_devices(&self) {
        self.ledger.violations.expect(Kind::Stuck, || match self.devices().find(|phone| !phone.actor.has_obeyed()) {
            Some(late) => Err(format!("{} cannot connect", late.actor.name())),
            None => Ok(()),
        });
    }

    /// Waits until the devices that are awake have all letters, other than those behind a bad one.
    fn settle(&self) {
        self.wait_for_devices();
        let awake = self.devices().filter(|phone| phone.actor.is_running());
        self.ledger.balance(&awake.map(|phone| phone.actor.name()).collect::<Vec<_>>());
    }
}
