use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{Rng as _, SeedableRng as _};

use super::super::PATIENCE;
use super::*;

const TICK: Millis = 10_000;
const MINUTE: Millis = 60_000;
const KEY: &str = "acl.on_deny";

struct Node {
    prints: Fingerprints,
    /// `None` while the node is down. Each process has its own clock, which starts at this time.
    process: Option<(Differences, Millis)>,
}

/// Nodes with the ids from 0.
struct Site {
    nodes: Vec<Node>,
    now: Millis,
}

impl Site {
    fn new(count: usize) -> Self {
        let prints = Fingerprints { scheme: 1, values: [(KEY.into(), 0)].into(), tables: ["groups".into()].into() };
        let node = |_| Node { prints: prints.clone(), process: Some((Differences::new(PATIENCE), 0)) };
        Self { nodes: (0..count).map(node).collect(), now: 0 }
    }

    fn set(&mut self, node: usize, key: &str, value: u64) {
        self.nodes[node].prints.values.insert(key.into(), value);
    }

    fn stop(&mut self, node: usize) {
        self.nodes[node].process = None;
    }

    fn start(&mut self, node: usize) {
        self.nodes[node].process = Some((Differences::new(PATIENCE), self.now));
    }

    fn report(&self, id: usize) -> Option<Report> {
        let node = &self.nodes[id];
        Some(node.process.as_ref()?.0.report(id as NodeId, node.prints.clone()))
    }

    /// Lets each running node survey the others once in each tick, and returns whether any has raised the alarm.
    fn pass(&mut self, time: Millis) -> bool {
        let mut has_alarm = false;
        for _ in 0..time / TICK {
            self.now += TICK;
            for id in 0..self.nodes.len() {
                let Some(own) = self.report(id) else { continue };
                let others = (0..self.nodes.len()).filter(|other| *other != id);
                let reports = others.filter_map(|other| self.report(other)).collect();
                let (differences, started_at) = self.nodes[id].process.as_mut().unwrap();
                differences.observe(own, reports, self.now - *started_at);
                has_alarm |= self.has_alarm(id);
            }
        }
        has_alarm
    }

    fn seen_by(&self, node: usize) -> Vec<Difference> {
        self.nodes[node].process.as_ref().unwrap().0.current()
    }

    fn has_alarm(&self, node: usize) -> bool {
        self.seen_by(node).iter().any(|difference| difference.lasts)
    }
}

#[test]
fn a_difference_shows_at_once_lasts_after_ten_minutes_and_ends_with_its_repair() {
    let mut site = Site::new(3);
    site.set(0, KEY, 7);
    assert!(!site.pass(10 * MINUTE));
    let expected = Difference { key: KEY.into(), groups: vec![vec![1, 2], vec![0]], lacking: vec![], lasts: false };
    assert_eq!(site.seen_by(1), [expected]);
    assert!(site.pass(TICK));
    site.set(0, KEY, 0);
    assert!(!site.pass(TICK));
    assert_eq!(site.seen_by(1), []);
}

#[test]
fn a_node_that_is_down_is_no_disagreement_and_gets_time_after_a_long_absence() {
    let mut site = Site::new(3);
    site.stop(2);
    site.set(0, KEY, 7);
    site.set(1, KEY, 7);
    assert!(!site.pass(60 * MINUTE));
    site.start(2);
    assert!(!site.pass(10 * MINUTE));
    assert!(site.pass(TICK));
    site.stop(2);
    assert!(!site.pass(TICK));
}

#[test]
fn a_missing_section_differs_but_a_later_key_or_scheme_does_not() {
    let mut site = Site::new(3);
    for key in ["groups.app", "groups.app.url", "acl.later_key"] {
        site.set(0, key, 7);
    }
    site.nodes[2].prints.scheme = 2;
    site.set(2, KEY, 7);
    site.pass(TICK);
    let expected = Difference { key: "groups.app".into(), groups: vec![vec![0]], lacking: vec![1], lasts: false };
    assert_eq!(site.seen_by(1), [expected]);
    assert_eq!(site.seen_by(2), []);
}

#[test]
fn an_overtaken_survey_changes_nothing() {
    let mut site = Site::new(2);
    site.set(1, KEY, 7);
    let [own, outdated] = [0, 1].map(|node| site.report(node).unwrap());
    site.set(1, KEY, 0);
    site.pass(TICK);
    site.nodes[0].process.as_mut().unwrap().0.observe(own, vec![outdated], TICK - 1);
    assert_eq!(site.seen_by(0), []);
}

#[test]
fn no_rolling_change_raises_the_alarm() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(2..=5);
        let mut site = Site::new(count);
        for round in 1..4 {
            let mut order = Vec::from_iter(0..count);
            order.shuffle(&mut random);
            let mut steps: Vec<_> = order.iter().map(|node| (*node, round)).collect();
            if random.random_bool(0.3) {
                // The operator rolls back before the last node.
                let previous = site.nodes[0].prints.values[KEY];
                steps.pop();
                steps.extend(order[..count - 1].iter().map(|node| (*node, previous)));
            }
            let scheme = site.nodes[0].prints.scheme + u64::from(steps.len() == count && random.random_bool(0.3));
            for (node, value) in steps {
                if random.random_bool(0.7) {
                    site.stop(node);
                    assert!(!site.pass(random.random_range(0..3 * MINUTE)), "seed {seed}");
                    site.start(node);
                }
                site.set(node, KEY, value);
                site.nodes[node].prints.scheme = scheme;
                assert!(!site.pass(random.random_range(TICK..7 * MINUTE)), "seed {seed}");
            }
            assert!(!site.pass(random.random_range(TICK..30 * MINUTE)), "seed {seed}");
        }
    }
}

#[test]
fn every_node_reports_a_difference_that_stays_while_any_of_them_keep_restarting() {
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let count = random.random_range(2..=5);
        let mut site = Site::new(count);
        site.set(random.random_range(0..count), KEY, 7);
        site.pass(TICK);
        let mut outages = 0;
        while site.now < 60 * MINUTE {
            let node = random.random_range(0..count);
            let outage = random.random_range(0..MINUTE);
            site.stop(node);
            site.pass(outage);
            site.start(node);
            site.pass(random.random_range(2 * TICK..3 * MINUTE));
            // A node's report is as old as its last survey, so each restart can cost that time.
            outages += outage + TICK;
            if site.now > PATIENCE + TICK + outages {
                assert!((0..count).all(|node| site.has_alarm(node)), "seed {seed} at {}", site.now);
            }
        }
        assert!(site.has_alarm(0), "seed {seed}");
    }
}

#[test]
fn a_node_with_a_new_value_at_each_start_is_reported() {
    let mut site = Site::new(3);
    for value in 1..=14 {
        site.start(2);
        site.set(2, KEY, value);
        site.pass(MINUTE);
    }
    assert!((0..3).all(|node| site.has_alarm(node)));
}
