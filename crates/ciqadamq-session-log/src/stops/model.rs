//! Sites of one, three and five nodes on a simulated clock. Each seed plays a series of outages, and knows for each
//! whether the epochs must change. Every clock is wrong by a fixed amount, and calls get lost.

use std::time::Duration;

use ciqadamq_session_state::Millis;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::record::Record;
use super::{LongStop, Standing, Survey, Witness};

const SEEDS: u64 = 150;
const OUTAGES: usize = 12;
const LIMIT_SECS: u64 = 300;
/// A crash adds up to a minute to this.
const SHORT_SECS_MAX: u64 = 230;
/// The nodes have decided after this time together.
const SETTLE_SECS: u64 = 40;
const DAY: Millis = 86_400_000;

#[test]
fn the_epochs_change_after_a_long_stop_of_the_whole_site_and_after_no_other_outage() {
    let of_any_site: &[fn(&mut Site)] = &[idle, quick_restart, long_stop, long_stop_with_a_crash, missing_records];
    let of_cluster: &[fn(&mut Site)] = &[lost_quorum, returning_minority, wrong_clock];
    for seed in 0..SEEDS {
        let mut site = Site::new(seed);
        let outages = [of_any_site, if site.nodes.len() > 1 { of_cluster } else { &[] }].concat();
        for _ in 0..OUTAGES {
            outages[site.random.random_range(0..outages.len())](&mut site);
        }
    }
}

fn idle(site: &mut Site) {
    site.run_long();
    site.expect_renewals(0, "an idle site");
}

fn quick_restart(site: &mut Site) {
    site.stop_all();
    site.run_short();
    site.start_all();
    site.expect_renewals(0, "a quick restart");
}

/// The first nodes wait for the majority for longer than the limit, and restart meanwhile. The last ones come much later.
fn long_stop(site: &mut Site) {
    let (majority, rest) = site.split(site.quorum());
    site.stop_all();
    site.run_long();
    for node in majority {
        site.start(node);
        site.run_long();
        site.stop(node);
        site.start(node);
    }
    site.expect_renewals(1, "a long stop");
    for node in rest {
        site.start(node);
    }
    site.expect_renewals(0, "the last nodes after a long stop");
    let known = site.standings();
    let is_shared = matches!(known[0], Standing::Running(Some(_))) && known.iter().all(|other| *other == known[0]);
    assert!(is_shared, "seed {}: the nodes report {known:?}", site.seed);
}

/// The node that has decided dies before the renewal. In a cluster, another one must renew the epochs without it.
fn long_stop_with_a_crash(site: &mut Site) {
    site.stop_all();
    site.run_long();
    site.start_all();
    let decider = (0..SETTLE_SECS).find_map(|_| {
        site.run(1);
        site.nodes.iter().position(|node| node.process.as_ref().is_some_and(|process| process.renewing.is_some()))
    });
    let decider = decider.unwrap_or_else(|| panic!("seed {}: no node has decided", site.seed));
    site.stop(decider);
    if site.nodes.len() == 1 {
        site.start(decider);
    }
    site.expect_renewals(1, "a crash before the renewal");
    site.start_all();
    site.expect_renewals(0, "the return of the node that had decided");
}

fn missing_records(site: &mut Site) {
    let (majority, _) = site.split(site.quorum());
    site.stop_all();
    for node in majority {
        site.nodes[node].record = None;
    }
    site.run_long();
    site.start_all();
    site.expect_renewals(0, "missing records");
}

/// The last node restarts quickly while it is alone.
fn lost_quorum(site: &mut Site) {
    let (survivor, others) = site.split(1);
    others.into_iter().for_each(|node| site.stop(node));
    site.run_long();
    site.stop(survivor[0]);
    site.run_short();
    site.start(survivor[0]);
    site.run_long();
    site.start_all();
    site.expect_renewals(0, "a lost quorum");
}

/// The others may restart just before.
fn returning_minority(site: &mut Site) {
    let (_, minority) = site.split(site.quorum());
    minority.into_iter().for_each(|node| site.stop(node));
    site.run_long();
    if site.random.random() {
        site.stop_all();
        site.run_short();
    }
    site.start_all();
    site.expect_renewals(0, "a returning minority");
}

/// A clock jumps during a quick restart, after which only a bare majority starts at first.
fn wrong_clock(site: &mut Site) {
    let (majority, _) = site.split(site.quorum());
    site.stop_all();
    site.nodes[majority[0]].clock_error += site.random.random_range(-DAY..DAY);
    site.run_short();
    majority.into_iter().for_each(|node| site.start(node));
    site.run_long();
    site.start_all();
    site.expect_renewals(0, "a wrong clock");
}

struct Site {
    seed: u64,
    random: SmallRng,
    now_secs: u64,
    nodes: Vec<Node>,
    leader: Option<usize>,
    renewals: usize,
}

struct Node {
    clock_error: Millis,
    record: Option<Record>,
    process: Option<Process>,
}

struct Process {
    witness: Witness,
    started_secs: u64,
    /// The length of the stop, while the renewal is on its way.
    renewing: Option<Millis>,
}

impl Site {
    fn new(seed: u64) -> Self {
        let mut random = SmallRng::seed_from_u64(seed);
        let node = |_| Node { clock_error: random.random_range(-DAY..DAY), record: None, process: None };
        let nodes = (0..[1, 3, 5][seed as usize % 3]).map(node).collect();
        let mut site = Self { seed, random, now_secs: 1_800_000_000, nodes, leader: None, renewals: 0 };
        site.start_all();
        site.expect_renewals(0, "a new site");
        site
    }

    fn quorum(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    /// This many random nodes, and the others.
    fn split(&mut self, count: usize) -> (Vec<usize>, Vec<usize>) {
        let mut chosen = Vec::from_iter(0..self.nodes.len());
        chosen.shuffle(&mut self.random);
        let others = chosen.split_off(count);
        (chosen, others)
    }

    fn wall(&self, node: usize) -> Millis {
        self.now_secs as Millis * 1000 + self.nodes[node].clock_error
    }

    fn start(&mut self, node: usize) {
        let witness = Witness::new(Duration::from_secs(LIMIT_SECS), self.nodes[node].record, self.wall(node));
        self.nodes[node].process.get_or_insert(Process { witness, started_secs: self.now_secs, renewing: None });
    }

    /// The node stops in order, or crashes.
    fn stop(&mut self, node: usize) {
        let wall = self.wall(node);
        let last_record = self.nodes[node].process.take().and_then(|process| process.witness.record(wall));
        if last_record.is_some() && self.random.random() {
            self.nodes[node].record = last_record;
        }
        self.leader.take_if(|leader| *leader == node);
    }

    fn start_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.start(node));
    }

    fn stop_all(&mut self) {
        (0..self.nodes.len()).for_each(|node| self.stop(node));
    }

    fn run_short(&mut self) {
        let secs = self.random.random_range(0..=SHORT_SECS_MAX);
        self.run(secs);
    }

    fn run_long(&mut self) {
        let secs = self.random.random_range(LIMIT_SECS + 1..2 * LIMIT_SECS);
        self.run(secs);
    }

    fn run(&mut self, secs: u64) {
        for _ in 0..secs {
            self.now_secs += 1;
            self.elect();
            (0..self.nodes.len()).for_each(|node| self.step(node));
        }
    }

    fn elect(&mut self) {
        let running = Vec::from_iter((0..self.nodes.len()).filter(|node| self.nodes[*node].process.is_some()));
        if running.len() < self.quorum() {
            self.leader = None;
        } else if self.leader.is_none() {
            self.leader = Some(running[self.random.random_range(0..running.len())]);
        }
    }

    /// One second of a node's task.
    fn step(&mut self, node: usize) {
        let wall = self.wall(node);
        let Some(mut process) = self.nodes[node].process.take() else { return };
        let uptime = Duration::from_secs(self.now_secs - process.started_secs);
        if let Some(length) = process.renewing {
            if self.leader.is_some() && self.random.random_bool(0.5) {
                self.renewals += 1;
                process.renewing = None;
                process.witness.renewed(LongStop { ended_at: self.now_secs as Millis * 1000, length });
            }
        } else if process.witness.is_undecided() {
            process.renewing = process.witness.review(uptime, &self.survey(node));
        }
        if let Some(record) = process.witness.take_due_record(uptime, wall) {
            self.nodes[node].record = Some(record);
        }
        self.nodes[node].process = Some(process);
    }

    /// Half of the calls get lost during a node's first five seconds, as if it were still dialling.
    fn survey(&mut self, node: usize) -> Survey {
        let others = self.nodes.iter().enumerate().filter(|(other, _)| *other != node).map(|(_, other)| {
            let process = other.process.as_ref()?;
            let is_lost = self.now_secs - process.started_secs < 5 && self.random.random();
            (!is_lost).then(|| process.witness.standing())
        });
        Survey { others: others.collect(), is_leader: self.leader == Some(node) }
    }

    fn standings(&self) -> Vec<Standing> {
        self.nodes.iter().filter_map(|node| Some(node.process.as_ref()?.witness.standing())).collect()
    }

    /// Lets the running nodes decide, and checks the renewals since the last call.
    #[track_caller]
    fn expect_renewals(&mut self, expected: usize, outage: &str) {
        self.run(SETTLE_SECS);
        assert_eq!(std::mem::take(&mut self.renewals), expected, "seed {}: {outage}", self.seed);
        let standings = self.standings();
        let have_decided = standings.iter().all(|standing| matches!(standing, Standing::Running(_)));
        assert!(have_decided, "seed {}: {outage} leaves {standings:?}", self.seed);
    }
}
