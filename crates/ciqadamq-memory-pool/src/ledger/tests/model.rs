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
    Uploading {
        received: usize,
        pace: Pace,
        last_byte: Instant,
    },
    /// The body has arrived, and keeps its permit until it has that of a complete message.
    Uploaded,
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
    contended_since: [Option<Instant>; Part::ALL.len()],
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

    fn permit(&self) -> Option<Share> {
        match self.phase {
            Phase::Uploading { .. } | Phase::Uploaded => Some(self.share()),
            Phase::Committing => Some(Share::of(Claim::complete(self.bytes))),
            Phase::Idle | Phase::Waiting(_) | Phase::Done | Phase::Closed => None,
        }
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
        for part in Part::ALL {
            while let Some(grant) = self.ledger.next_grant(part, self.now) {
                let sender = &mut self.senders[grant.waker];
                if matches!(sender.phase, Phase::Uploaded) {
                    self.ledger.release(sender.share());
                    sender.phase = Phase::Committing;
                    self.disk.push_back((grant.waker, sender.bytes));
                } else {
                    assert!((self.now - sender.starts_at).abs_diff(grant.waited) <= STEP, "seed {}", self.seed);
                    sender.begin_upload(self.now);
                }
                self.check_admission(part);
            }
            let since = &mut self.contended_since[part as usize];
            *since = self.ledger.has_waiters(part).then(|| since.unwrap_or(self.now));
        }
        let held: usize = self.senders.iter().filter_map(Sender::permit).map(|share| share.cost).sum();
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
                    self.check_admission(share.part);
                } else {
                    sender.phase = Phase::Waiting(self.ledger.enqueue(claim, number, now));
                }
            }
            Phase::Waiting(place) if sender.leaves_at.is_some_and(|at| at <= now) => {
                assert!(self.ledger.withdraw(share.part, *place, now).is_some(), "seed {seed}");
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
                let in_the_way = self.contended_since[share.part as usize].map(|since| now - since.max(*last_byte));
                assert!(
                    in_the_way.is_none_or(|time| time <= Duration::from_millis(1300)),
                    "seed {seed}: {in_the_way:?}"
                );
                if *received == sender.bytes {
                    sender.phase = Phase::Uploaded;
                    self.ledger.enqueue(Claim::complete(sender.bytes), number, now);
                } else if pace.must_give_way(self.ledger.has_waiters(share.part), now) {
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
            self.ledger.release(Share::of(Claim::complete(self.senders[*number].bytes)));
            self.disk.pop_front();
        }
    }

    /// A new permit keeps its lane within the capacity, or is the only one there.
    fn check_admission(&self, part: Part) {
        let permits = self.senders.iter().filter_map(Sender::permit).filter(|share| share.part == part);
        let costs: Vec<usize> = permits.map(|share| share.cost).collect();
        let takes_several = self.ledger.restriction().is_none() || part == Part::SmallUploads;
        let fits = takes_several && costs.iter().sum::<usize>() <= self.ledger.capacity(part);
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
