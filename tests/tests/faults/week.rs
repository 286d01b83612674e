//! An ordinary week of a chat service, in which nobody is greedy.
//!
//! The [`site`] is the broker with `configs/chat.toml` and Kafka. The [`phones`] and the [`workers`] are actors that
//! keep a connection, and tell the [`ledger`] what they see. The seed chooses the order of the [`steps`], while the
//! [`chatter`] goes on. After each step, the ledger must balance, and the [`status`] may name only real troubles.
//! Whatever breaks a rule joins the violations, and the week continues.
//!
//! In the week from person to person, copies of the [`example`] backend replace the workers, and both they and the nodes
//! fail. The ledger then sees only the phones.
//!
//! By default a fixed seed runs each step once. With `CIQADAMQ_FAULTS_SECS`, further rounds follow until that time is
//! over, and the week then waits up to five minutes for an empty list of problems.

mod chatter;
mod example;
mod ledger;
mod letters;
mod phones;
mod session;
mod site;
mod status;
mod steps;
mod workers;

use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_tests::{BrokerOptions, Random, env_number, happens_within};

use self::chatter::Chatter;
use self::example::Example;
use self::ledger::Ledger;
use self::phones::Phones;
use self::site::Site;
use self::status::Status;
use self::steps::Step;
use self::workers::Workers;
use crate::routing::Routing;
use crate::violations::{Kind, PATIENCE};

/// This seed fills the store before the outages, and lets phones sleep through a restart and new passwords. A new step
/// changes the order, so choose such a seed again.
const SHORT_SEED: u64 = 5;

#[test]
fn an_ordinary_week_on_one_node() {
    run(1, &steps::PLAN, Routing::of_seed);
}

#[test]
fn an_ordinary_week_on_three_nodes() {
    run(3, &steps::PLAN, Routing::of_seed);
}

#[test]
fn an_ordinary_week_from_person_to_person_on_three_nodes() {
    // One seed thus gives the two weeks on three nodes both routing modes.
    run(3, &steps::people::PLAN, Routing::against_seed);
}

/// The settings, the phones and the steps of one kind of week.
struct Plan {
    /// Changes the site's settings.
    adjust: fn(BrokerOptions) -> BrokerOptions,
    enrol: fn(&Site, &Arc<Ledger>, &mut Random) -> Phones,
    first: Step,
    round: &'static [Step],
    last: Step,
}

fn run(nodes: u8, plan: &Plan, choose_routing: fn(u64) -> Routing) {
    let seed = env_number("CIQADAMQ_FAULTS_SEED").unwrap_or(SHORT_SEED);
    let length = env_number("CIQADAMQ_FAULTS_SECS").map(Duration::from_secs);
    let routing = choose_routing(seed);
    println!("seed {seed}, nodes {nodes}, routing {routing:?}");
    let mut week = Week::start(nodes, routing, plan, Random::new(seed));
    let end = Instant::now() + length.unwrap_or_default();
    week.take(&plan.first);
    loop {
        for step in week.order.shuffled(plan.round) {
            week.take(step);
        }
        if Instant::now() >= end {
            break;
        }
    }
    week.take(&plan.last);
    if length.is_some() {
        week.take(&steps::QUIET);
    }
    week.finish();
}

/// What a step acts on. The clients come before the site, so that they are dropped first.
struct Week {
    chatter: Chatter,
    phones: Arc<Phones>,
    workers: Workers,
    example: Example,
    site: Site,
    ledger: Arc<Ledger>,
    status: Status,
    /// Chooses the steps.
    order: Random,
    /// Chooses within a step, which may draw more or fewer numbers depending on the timing.
    random: Random,
}

impl Week {
    fn start(nodes: u8, routing: Routing, plan: &Plan, mut order: Random) -> Self {
        let mut random = order.fork();
        let ledger = Arc::new(Ledger::new());
        let site = Site::start(nodes, routing, plan.adjust);
        ledger.violations.say("the nodes are ready");
        let phones = Arc::new((plan.enrol)(&site, &ledger, &mut random));
        let workers = Workers::enrol(&site, &ledger, &mut random);
        let (chatter, example, status) = (Chatter::default(), Example::from_env(), Status::default());
        Self { chatter, phones, workers, example, site, ledger, status, order, random }
    }

    /// Takes a step, and checks the rules that hold between steps.
    fn take(&mut self, &(name, step): &Step) {
        self.ledger.violations.begin_step(name);
        step(self);
        self.settle();
        self.check_status();
    }

    /// Waits until every letter that has been written so far has got as far as it can.
    fn settle(&self) {
        self.wait_for_clients();
        let scope = self.ledger.scope(self.phones.awake_ids());
        if !happens_within(self.ledger.violations.patience(), || self.ledger.is_balanced(&scope)) {
            self.ledger.write_off(&scope);
        }
    }

    /// Waits until all phones and workers have followed their latest orders.
    fn wait_for_clients(&self) {
        let late = || self.phones.actors().chain(self.workers.actors()).find(|actor| !actor.has_obeyed());
        self.expect(Kind::Stuck, || late().map_or(Ok(()), |actor| Err(format!("{} cannot connect", actor.name()))));
    }

    fn expect(&self, kind: Kind, check: impl FnMut() -> Result<(), String>) {
        self.ledger.violations.expect(kind, check);
    }

    fn finish(self) {
        for node in self.site.ids() {
            self.site.check_memory(node, &self.ledger);
        }
        println!("{}", self.ledger.summary());
        self.ledger.violations.assert_none();
    }
}
