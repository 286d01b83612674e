//! The promise of docs/work-queues.md: a persistent device at QoS 2 gets each sender's messages once and in order.
//!
//! Each [`phone`] sends [`letter`]s to the work [`queue`] of three nodes, and the [`workers`] [`forward`] them with
//! idempotency keys. The seed chooses the order of the [`steps`], in which workers and nodes fail. The [`ledger`] knows
//! only what the phones have sent and got, so it can judge any backend.
//!
//! A run has one round, and further ones until `CIQADAMQ_FAULTS_SECS` are over. `CIQADAMQ_FAULTS_WITHOUT` checks the
//! ledger itself: with the value `keys` or `work-queue`, the run lacks that part and must fail.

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

use self::forward::Forwarder;
use self::ledger::Ledger;
use self::phone::Phone;
use self::queue::Queue;
use self::steps::Step;
use self::workers::Workers;
use crate::actor::Node;
use crate::violations::Kind;

const DEFAULT_SEED: u64 = 1;
/// Each has a phone that writes. The first has a second device, which only reads.
const PEOPLE: usize = 8;
/// The length of an offline session's queue. The ledger must balance before a device has this many letters due.
const QUEUE_MESSAGES: usize = 100;

#[test]
fn each_message_arrives_once_and_in_order_while_workers_and_nodes_fail() {
    let seed = env_number("CIQADAMQ_FAULTS_SEED").unwrap_or(DEFAULT_SEED);
    println!("seed {seed}");
    let mut order = Random::new(seed);
    let mut run = Run::start(order.fork());
    let end = Instant::now() + Duration::from_secs(env_number("CIQADAMQ_FAULTS_SECS").unwrap_or_default());
    loop {
        for step in steps::round(&mut order) {
            run.take(step);
        }
        if Instant::now() >= end {
            break;
        }
    }
    println!("{}", run.ledger.summary());
    run.ledger.violations.assert_none();
}

fn runs_without(part: &str) -> bool {
    std::env::var("CIQADAMQ_FAULTS_WITHOUT").is_ok_and(|value| value == part)
}

/// What a step acts on. The clients come before the cluster, so that they are dropped first.
struct Run {
    phones: Vec<Phone>,
    /// The second device of the first phone's user.
    tablet: Phone,
    workers: Workers,
    queue: Queue,
    cluster: Cluster,
    ledger: Arc<Ledger>,
    random: Random,
}

impl Run {
    fn start(mut random: Random) -> Self {
        let ledger = Arc::new(Ledger::new());
        ledger.violations.begin_step("the site starts");
        let options = BrokerOptions::new()
            .set_all(include_str!("../../../configs/chat.toml"))
            .set("mqtt.max_mqueue_len", QUEUE_MESSAGES as i64);
        let cluster = Cluster::start(3, |_| options.clone());
        let node = |id| Node { id, mqtt: cluster[id].tcp, amqp: None, api: cluster[id].rest.addr };
        let nodes: Vec<_> = cluster.ids().map(node).collect();
        let queue = Queue::declare(&cluster[1].rest, !runs_without("work-queue"));

        let accounts: Vec<_> = (0..PEOPLE).map(|number| cluster[1].user(&format!("u{number}"))).collect();
        let mut device = |account, name| {
            let version = *random.pick(&Version::COMMON);
            Phone::start(account, name, version, &nodes, &ledger, random.fork())
        };
        let phones = accounts.iter().map(|account| device(account, "phone")).collect();
        let tablet = device(&accounts[0], "tablet");
        let forwarder = Forwarder { token: cluster[1].rest.token.clone(), has_keys: !runs_without("keys") };
        let workers = Workers::start(cluster[1].superuser("router"), forwarder, nodes, &ledger, random.fork());
        let run = Self { phones, tablet, workers, queue, cluster, ledger, random };
        run.wait_for_devices();
        run
    }

    fn take(&mut self, (name, step): Step) {
        self.ledger.violations.begin_step(name);
        step(self);
        self.settle();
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
