//! Honest and faulty senders share the ledger and one disk, on a simulated clock.

use std::collections::VecDeque;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::Pace;

const STEP: Duration = Duration::from_millis(10);
/// The disk commits 100 MB a second.
const DISK_BYTES_PER_STEP: usize = 1_000_000;
const BODY_WITHIN: Duration = Duration::from_secs(10);
const SEEDS: u64 = 60;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Link {
    /// The body arrives in this many steps, which is within [`BODY_WITHIN`].
    Steady(usize),
    /// The sender stops after this many bytes. With 0, it has lied about its length.
    StopsAt(usize),
    Trickles,
}

#[derive(Debug)]
enum Phase {
    Idle,
    Waiting(Place),
    Uploading { received: usize, pace: Pace, last_byte: Instant },
    Committing,
    Done,
    Closed,
}

#[derive(Debug)]
struct Sender {
    bytes: usize,
    link: Link,
    starts_at: Instant,
    /// When the sender gives up waiting for its permit.
    leaves_at: Option<Instant>,
    phase: Phase,
}

struct World {
    seed: u64,
    now: Instant,
    ledger: Ledger<usize>,
    senders: Vec<Sender>,
    /// The senders whose messages wait for the disk, with their remaining bytes.
    disk: VecDeque<(usize, usize)>,
    /// Since when each lane has had waiting claims without a break.
    contended_since: [Option<Instant>; 2],
}

impl Sender {
    fn random(random: &mut StdRng, start: Instant) -> Self {
        let bytes = [5 * KIB, 100 * KIB, 256 * KIB, 300 * KIB, MIB, 4 * MIB, 15 * MIB][random.random_range(0..7)];
        let link = match random.random_range(0..10) {
            0 => Link::StopsAt(0),
            1 => Link::StopsAt(bytes - 1),
            2 => Link::Trickles,
            3 => Link::Steady(random.random_range(100..900)),
            _ => Link::Steady(random.random_range(1..10)),
        };
        let starts_at = start + STEP * random.random_range(0..500);
        let leaves_at = random.random_bool(0.1).then(|| starts_at + STEP * random.random_range(0..200));
        Self { bytes, link, starts_at, leaves_at, phase: Phase::Idle }
    }

    fn share(&self) -> Share {
        Share::of(Claim::upload(self.bytes))
    }

    fn holds_permit(&self) -> bool {
        matches!(self.phase, Phase::Uploading { .. } | Phase::Committing)
    }

    fn begin_upload(&mut self, now: Instant) {
        self.phase = Phase::Uploading { received: 0, pace: Pace::new(self.bytes, BODY_WITHIN, now), last_byte: now };
    }
}

impl World {
    fn step(&mut self, restriction: Option<Restriction>) {
        self.now += STEP;
        self.ledger.configure(MEMORY_BYTES, restriction);
        (0..self.senders.len()).for_each(|number| self.step_sender(number));
        self.commit();
        for size in [Size::Small, Size::Large] {
            while let Some(grant) = self.ledger.next_grant(size, self.now) {
                let since_start = self.now - self.senders[grant.waker].starts_at;
                assert!(since_start.abs_diff(grant.waited) <= STEP, "seed {}", self.seed);
                self.senders[grant.waker].begin_upload(self.now);
                self.check_admission(size);
            }
            let since = &mut self.contended_since[size as usize];
            *since = self.ledger.has_waiters(size).then(|| since.unwrap_or(self.now));
        }
        let held: usize = self.senders.iter().filter(|one| one.holds_permit()).map(|one| one.share().cost).sum();
        assert_eq!(self.ledger.used_bytes(), held, "seed {}", self.seed);
    }

    fn step_sender(&mut self, number: usize) {
        let (now, seed) = (self.now, self.seed);
        let sender = &mut self.senders[number];
        let (claim, share) = (Claim::upload(sender.bytes), sender.share());
        match &mut sender.phase {
            Phase::Idle if sender.starts_at <= now => {
                if self.ledger.try_take(claim) {
                    sender.begin_upload(now);
                    self.check_admission(share.size);
                } else {
                    sender.phase = Phase::Waiting(self.ledger.enqueue(claim, number, now));
                }
            }
            Phase::Waiting(place) if sender.leaves_at.is_some_and(|at| at <= now) => {
                assert!(self.ledger.withdraw(share.size, *place, now).is_some(), "seed {seed}");
                sender.phase = Phase::Done;
            }
            Phase::Uploading { received, pace, last_byte } => {
                let arrived = match sender.link {
                    Link::Steady(steps) => sender.bytes.div_ceil(steps).min(sender.bytes - *received),
                    Link::StopsAt(end) => end - *received,
                    Link::Trickles => usize::from(*received + 1 < sender.bytes),
                };
                *received += arrived;
                pace.advance(arrived, now);
                if arrived > 1 {
                    *last_byte = now;
                }
                let in_the_way = self.contended_since[share.size as usize].map(|since| now - since.max(*last_byte));
                assert!(
                    in_the_way.is_none_or(|time| time <= Duration::from_millis(1300)),
                    "seed {seed}: {in_the_way:?}"
                );
                if *received == sender.bytes {
                    sender.phase = Phase::Committing;
                    self.disk.push_back((number, sender.bytes));
                } else if pace.must_give_way(self.ledger.has_waiters(share.size), now) {
                    assert!(!matches!(sender.link, Link::Steady(_)), "seed {seed}: an honest sender was closed");
                    sender.phase = Phase::Closed;
                    self.ledger.release(share);
                }
            }
            _ => {}
        }
    }

    fn commit(&mut self) {
        let mut budget = DISK_BYTES_PER_STEP;
        while let Some((number, rest)) = self.disk.front_mut() {
            let written = budget.min(*rest);
            (budget, *rest) = (budget - written, *rest - written);
            if *rest > 0 {
                break;
            }
            self.senders[*number].phase = Phase::Done;
            self.ledger.release(self.senders[*number].share());
            self.disk.pop_front();
        }
    }

    /// A new permit keeps its lane within the capacity, or is the only one there.
    fn check_admission(&self, size: Size) {
        let holders = self.senders.iter().filter(|one| one.holds_permit() && one.share().size == size);
        let costs: Vec<usize> = holders.map(|one| one.share().cost).collect();
        let fits = self.ledger.restriction().is_none() && costs.iter().sum::<usize>() <= self.ledger.capacity(size);
        assert!(fits || costs.len() == 1, "seed {}: {costs:?}", self.seed);
    }

    fn unserved(&self) -> usize {
        let is_served = |one: &&Sender| !matches!(one.link, Link::Steady(_)) || matches!(one.phase, Phase::Done);
        self.senders.len() - self.senders.iter().filter(is_served).count()
    }
}

#[test]
fn every_honest_sender_is_served_within_the_limit_and_a_faulty_one_gives_way() {
    let mut closed = 0;
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let now = Instant::now();
        let senders = (0..random.random_range(10..80)).map(|_| Sender::random(&mut random, now)).collect();
        let (disk, contended_since) = Default::default();
        let mut world = World { seed, now, ledger: Ledger::new(MEMORY_BYTES), senders, disk, contended_since };
        let mut restriction = None;
        // The alarm comes and goes for ten seconds.
        for _ in 0..1000 {
            if random.random_bool(0.005) {
                let next = Restriction { free_bytes: random.random_range(0..30 << 20), takes_uploads: random.random() };
                restriction = restriction.xor(Some(next));
            }
            world.step(restriction);
        }
        while world.unserved() > 0 {
            assert!(world.now - now < Duration::from_secs(300), "seed {seed}: {:?}", world.senders);
            world.step(None);
        }
        closed += world.senders.iter().filter(|one| matches!(one.phase, Phase::Closed)).count();
    }
    assert!(closed > SEEDS as usize, "the seeds must make faulty senders meet others");
}
