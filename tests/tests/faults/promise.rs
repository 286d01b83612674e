//! The promise of docs/work-queues.md: a persistent device gets each sender's messages in order, and at QoS 2 once.
//!
//! Each [`phone`] sends [`letter`]s to the work [`queue`] of three nodes, and the [`workers`] [`forward`] them with
//! idempotency keys. The seed chooses the order of the [`steps`], in which workers and nodes fail. The [`ledger`] knows
//! only what the phones have sent and got.
//!
//! Two runs on [`plain`] defaults declare nothing. Their backend is a persistent session, or a group of clean workers.
//!
//! Another run has the HTTP [`example`], on the site that the manual recommends. That site has batches if the seed is
//! odd. Its devices are [`apps`] on the package `ciqadamq-client`, which fail too, and have a ledger of their own.
//! The same apps also chat across two [`cells`], in a run that always has one round.
//!
//! A run has one round, and further ones until `CIQADAMQ_FAULTS_SECS` are over. `CIQADAMQ_FAULTS_WITHOUT` checks the
//! ledgers themselves: with the value `keys`, `work-queue` or `client`, a run lacks that part and must fail. Without
//! the client, the apps use the one that the manual of 2.7.0 printed. That value does not change the first run.

mod apps;
mod cells;
mod example;
mod forward;
mod ledger;
mod letter;
mod phone;
mod phones;
mod plain;
mod queue;
mod steps;
mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_tests::{BrokerOptions, Cluster, Random, env_number};

use self::apps::Apps;
use self::example::Example;
use self::forward::Forwarder;
use self::ledger::Ledger;
use self::phones::Phones;
use self::queue::Queue;
use self::steps::Step;
use self::workers::{Reading, Workers};
use crate::actor::Node;
use crate::routing::Routing;
use crate::violations::Violations;

const CHAT_CONFIG: &str = include_str!("../../../configs/chat.toml");
/// With this seed, the MQTT workers have the routing plugin, which the recommended site lacks, and that site has batches.
const DEFAULT_SEED: u64 = 1;
/// Each has a device that writes. The first has a second device, which only reads.
const PEOPLE: usize = 8;
/// The length of an offline session's queue. The ledger must balance before a device has this many letters due.
const QUEUE_MESSAGES: usize = 100;

#[test]
fn each_message_arrives_once_and_in_order_while_workers_and_nodes_fail() {
    let options = BrokerOptions::new().set_all(CHAT_CONFIG).set("mqtt.max_mqueue_len", QUEUE_MESSAGES as i64);
    run_mqtt_workers(Reading::Declared, &options, steps::round);
}

#[test]
fn on_plain_defaults_a_backend_with_a_persistent_session_loses_nothing() {
    run_mqtt_workers(Reading::Session, &BrokerOptions::new(), plain::round);
}

#[test]
fn on_plain_defaults_a_group_of_clean_workers_loses_nothing() {
    run_mqtt_workers(Reading::Group, &BrokerOptions::new(), plain::round);
}

#[test]
fn the_http_example_and_the_client_lose_nothing_while_devices_and_the_recommended_site_fail() {
    let seed = seed();
    let has_batches = seed % 2 == 1;
    println!("seed {seed}, batches {has_batches}");
    let mut order = Random::new(seed);
    let run = Run::start(order.fork(), |violations, _| {
        let (cluster, example) = Example::start_with_site(has_batches);
        let apps = Apps::start(&cluster, &example, violations);
        (cluster, example, apps)
    });
    run.take_rounds(|| example::faults::round(&mut order, has_batches));
}

fn run_mqtt_workers(reading: Reading, options: &BrokerOptions, round: fn(&mut Random) -> Vec<Step<Mqtt>>) {
    let seed = seed();
    let routing = Routing::of_seed(seed);
    println!("seed {seed}, routing {routing:?}");
    let mut order = Random::new(seed);
    let run = Run::start(order.fork(), |violations, random| {
        let ledger = Arc::new(Ledger::new(violations.clone(), reading != Reading::Group));
        let cluster = Cluster::start(3, |_| routing.apply(options.clone()));
        if reading == Reading::Declared {
            Queue::of(&cluster[1].rest).declare(!runs_without("work-queue"));
        }
        let forwarder = Forwarder { token: cluster[1].rest.token.clone(), has_keys: !runs_without("keys") };
        let router = cluster[1].superuser("router");
        let workers = Workers::start(reading, router, forwarder, nodes(&cluster), &ledger, random.fork());
        let phones = Phones::start(&cluster, reading, ledger, random);
        (cluster, Mqtt { workers }, phones)
    });
    // MQTT 3 acknowledges a letter that nobody has subscribed to.
    steps::wait_until(&run, "the workers subscribe", || run.backend.workers.have_obeyed());
    run.take_rounds(|| round(&mut order));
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
struct Run<B: Backend> {
    devices: B::Devices,
    backend: B,
    cluster: Cluster,
    violations: Arc<Violations>,
    random: Random,
}

trait Backend {
    type Devices: Devices;
}

/// All devices of a run with their ledger, as the steps of both runs use them.
trait Devices {
    /// Has the sender's device send a new letter, once or several times.
    fn write(&self, sender: &str, to: Vec<String>, times: usize);

    /// Whether a bad letter delays the sender's later ones.
    fn is_held_up(&self, _sender: &str) -> bool {
        false
    }

    /// Starts faults of some devices, which end by themselves.
    fn disturb(&mut self, _random: &mut Random) {}

    /// The number of different letters, summed over the devices.
    fn deliveries(&self) -> usize;

    /// Waits until the devices that are awake have all letters that can arrive.
    fn settle(&mut self);

    /// Makes the last checks, and returns the run's totals.
    fn conclude(&self) -> String;
}

/// The backend that speaks MQTT.
struct Mqtt {
    workers: Workers,
}

impl Backend for Mqtt {
    type Devices = Phones;
}

impl Backend for Example {
    type Devices = Apps;
}

impl<B: Backend> Run<B> {
    fn start(
        mut random: Random,
        start: impl FnOnce(&Arc<Violations>, &mut Random) -> (Cluster, B, B::Devices),
    ) -> Self {
        let violations = Arc::new(Violations::new());
        violations.begin_step("the site starts");
        let (cluster, backend, devices) = start(&violations, &mut random);
        let mut run = Self { devices, backend, cluster, violations, random };
        run.settle();
        run
    }

    fn take_rounds(mut self, mut next_round: impl FnMut() -> Vec<Step<B>>) {
        let end = Instant::now() + Duration::from_secs(env_number("CIQADAMQ_FAULTS_SECS").unwrap_or_default());
        loop {
            for (name, step) in next_round() {
                self.violations.begin_step(name);
                step(&mut self);
                self.settle();
            }
            if Instant::now() >= end {
                break;
            }
        }
        println!("{}", self.devices.conclude());
        self.violations.assert_none();
    }

    fn settle(&mut self) {
        self.devices.settle();
    }
}
