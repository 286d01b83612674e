//! Runs the pace against a model of a network, and of a node that computes one handshake after the other.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::dialler::CONNECT_TIMEOUT;

const STEP: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, Copy, PartialEq)]
enum Node {
    Quick,
    Slow,
    CutOff,
    Stopped,
    BadCertificate,
}

enum Event {
    Connected,
    Succeeded,
    Failed,
    Rejected,
}

struct Model {
    pace: Pace,
    now: Instant,
    round_trip: Duration,
    events: Vec<(Instant, AttemptId, Event)>,
    busy_until: Instant,
}

#[derive(Debug, Default)]
struct Counts {
    attempts: u32,
    handshakes: u32,
    connections: u32,
    longest_backlog: Duration,
}

impl Model {
    fn new(round_trip: Duration) -> Self {
        let now = Instant::now();
        Self { pace: Pace::default(), now, round_trip, events: Vec::new(), busy_until: now }
    }

    /// The number of waiting calls stays the same, as if each connection were lost at once.
    fn run(&mut self, node: Node, waiting: usize, time: Duration) -> Counts {
        let mut counts = Counts::default();
        let end = self.now + time;
        while self.now < end {
            self.now += STEP;
            let due = Vec::from_iter(self.events.extract_if(.., |(at, ..)| *at <= self.now));
            for (_, id, event) in due {
                self.handle(node, id, event, &mut counts);
            }
            while let Some(id) = self.pace.start(waiting, self.now) {
                counts.attempts += 1;
                self.events.push(match node {
                    Node::CutOff => (self.now + CONNECT_TIMEOUT, id, Event::Failed),
                    Node::Stopped => (self.now + self.round_trip, id, Event::Failed),
                    _ => (self.now + self.round_trip, id, Event::Connected),
                });
            }
            assert_eq!(self.pace.attempts.len(), self.events.len());
            assert!(self.events.len() <= 2 * WINDOW_MAX);
        }
        counts
    }

    fn handle(&mut self, node: Node, id: AttemptId, event: Event, counts: &mut Counts) {
        match event {
            Event::Connected if self.pace.connected(id, self.now) => {
                let cost = Duration::from_millis(if node == Node::Slow { 200 } else { 1 });
                self.busy_until = self.busy_until.max(self.now) + cost;
                counts.handshakes += 1;
                counts.longest_backlog = counts.longest_backlog.max(self.busy_until - self.now);
                let result = if node == Node::BadCertificate { Event::Rejected } else { Event::Succeeded };
                self.events.push((self.busy_until + self.round_trip, id, result));
            }
            Event::Connected | Event::Failed => self.pace.failed(id),
            Event::Succeeded => {
                counts.connections += 1;
                self.pace.succeeded(id, self.now);
            }
            Event::Rejected => {
                self.pace.failed(id);
                self.pace.rejected("bad certificate", self.now);
            }
        }
    }
}

#[test]
fn a_failing_node_gets_few_handshakes_and_its_return_is_noticed_at_once() {
    const FAULTS: [Node; 4] = [Node::Slow, Node::CutOff, Node::Stopped, Node::BadCertificate];
    let millis = Duration::from_millis;
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let round_trip = STEP * random.random_range(1..=6);
        let mut model = Model::new(round_trip);
        for phase in 0..8 {
            let fault = FAULTS[random.random_range(0..FAULTS.len())];
            let waiting = random.random_range(1..=96);
            model.run(fault, waiting, millis(random.random_range(6000..8000)));
            let during = model.run(fault, waiting, millis(4000));
            let context = format!("seed {seed}, phase {phase}, {fault:?}: {during:?}");
            let (is_right, delay) = match fault {
                Node::Slow => (during.longest_backlog == millis(200) && during.connections >= 15, millis(200)),
                Node::CutOff => (during.attempts <= 21, CONNECT_STALLS),
                Node::BadCertificate => (during.handshakes <= 4, PAUSE_MAX + 2 * round_trip),
                _ => (during.handshakes == 0, Duration::ZERO),
            };
            assert!(is_right, "{context}");

            let after = model.run(Node::Quick, waiting, delay + 3 * (round_trip + STEP));
            assert!(after.connections > 0, "{context}");
            assert!(model.run(Node::Quick, 64, 20 * (round_trip + STEP)).connections >= 64, "{context}");
            assert_eq!(model.run(Node::Quick, 0, millis(random.random_range(0..2000))).attempts, 0, "{context}");
        }
    }
}

#[test]
fn of_stalled_attempts_that_connect_together_one_has_a_handshake() {
    let start = Instant::now();
    let mut pace = Pace::default();
    let ids = [0, 1, 2].map(|turn| pace.start(1, start + turn * CONNECT_STALLS).unwrap());
    let now = start + 2 * CONNECT_STALLS;
    assert_eq!(ids.map(|id| pace.connected(id, now)), [true, false, false]);
}

#[test]
fn a_handshake_that_hangs_does_not_hide_a_node_that_works_again() {
    let now = Instant::now();
    let mut pace = Pace::default();
    let first = pace.start(1, now).unwrap();
    assert!(pace.connected(first, now));
    assert_eq!(pace.start(1, now + HANDSHAKE_STALLS / 2), None);
    let second = pace.start(1, now + HANDSHAKE_STALLS).unwrap();
    assert!(pace.connected(second, now + HANDSHAKE_STALLS));
}
