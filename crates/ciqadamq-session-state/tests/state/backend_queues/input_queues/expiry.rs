//! The broker's message expiry counts only while an input queue has no consumer.
//!
//! `SIM_SEED` sets the first seed of the model test, and `SIM_SEEDS` their number.

use std::collections::BTreeMap;

use ciqadamq_session_state::*;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::{EXPIRY_SECS, Reading, SECOND, SHORT_QUEUES, rig_with, text_for};
use crate::greed::seeds;
use crate::rig::chat::chat_policy;
use crate::rig::{Rig, SUPERUSER};

const EXPIRY: Millis = EXPIRY_SECS as Millis * SECOND;

/// Two of the timer's steps.
const LATENESS_MAX: Millis = 2 * SECOND;
const STEPS: usize = 150;

impl Rig {
    /// Lets the timers run as they would on a clock.
    fn pass(&mut self, millis: Millis) {
        let end = self.now + millis;
        while self.now < end {
            self.advance(self.state().next_deadline().unwrap_or(end).min(end) - self.now);
        }
    }
}

#[test]
fn status_learns_the_time_of_the_first_expiry() {
    for reading in Reading::BOTH {
        let mut rig = rig_with(Overflow::Refuse, SHORT_QUEUES);
        rig.start_backend(reading);
        rig.write_numbers("ann", 0..3);
        rig.pass(2 * EXPIRY);
        rig.disconnect("backend");
        let id = rig.state().backend_queues().next().unwrap().id;
        assert_eq!(rig.state().first_loss(id), Some((rig.now + EXPIRY, DiscardCause::Expired)), "{reading:?}");
    }
}

#[test]
fn a_long_queue_expires_within_the_work_budget() {
    for reading in Reading::BOTH {
        let mut rig = rig_with(Overflow::Refuse, SHORT_QUEUES);
        rig.checks_entries = false;
        rig.leave_backend(reading);
        rig.write_numbers("ann", 0..1000);
        rig.releases_max = 0;
        rig.pass(EXPIRY + LATENESS_MAX);
        assert!(rig.discarded(reading.label(), "expired") >= 1000 && rig.releases_max <= 100, "{}", rig.releases_max);
        rig.check();
    }
}

/// A message must arrive unless its own expiry has passed, or it has waited through a whole expiry without a consumer.
#[test]
fn a_message_expires_exactly_when_the_model_says_so() {
    let (mut delivered, mut expired) = (0, 0);
    for seed in seeds() {
        let mut world = World::new(seed);
        (0..STEPS).for_each(|_| world.step());
        world.work();
        delivered += world.delivered;
        expired += world.expired;
    }
    assert!(delivered > 0 && expired > 0);
}

struct World {
    rng: SmallRng,
    rig: Rig,
    reading: Reading,
    /// `None` while the backend is connected.
    absent_since: Option<Millis>,
    waiting: BTreeMap<usize, Waiting>,
    published: usize,
    delivered: usize,
    expired: usize,
}

struct Waiting {
    arrived_at: Millis,
    expires_at: Millis,
    /// The longest time that it has waited without a consumer.
    longest_absence: Millis,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let reading = Reading::BOTH[seed as usize % 2];
        let mut policy = chat_policy(Overflow::DropOldest, 256);
        policy.message_expiry_secs = EXPIRY_SECS;
        policy.work_per_entry = rng.random_range(2..50);
        let mut rig = Rig::with_version(LATEST_VERSION, policy, SHORT_QUEUES);
        // The timer writes an entry each second, so only each step is checked.
        rig.checks_entries = false;
        rig.leave_backend(reading);
        assert_eq!(rig.backlog(reading), ["first"]);
        Self { rng, rig, reading, absent_since: None, waiting: BTreeMap::new(), published: 0, delivered: 0, expired: 0 }
    }

    fn step(&mut self) {
        match self.rng.random_range(0..100) {
            0..45 => self.publish(),
            45..80 => self.pass(),
            80..88 => self.stop_backend(),
            88..93 => self.start_backend(),
            93..95 => self.crash(),
            _ => self.work(),
        }
        self.rig.check();
    }

    fn publish(&mut self) {
        let own_secs = self.rng.random_bool(0.2).then(|| self.rng.random_range(1..3 * EXPIRY_SECS));
        // The state cannot tell an interval that equals the broker's from none. The driver checks that one.
        let own_secs = own_secs.filter(|secs| *secs != EXPIRY_SECS);
        let message =
            Message { expiry_secs: own_secs.unwrap_or(u32::MAX), ..text_for("in", &self.published.to_string()) };
        let sender = if self.rng.random_bool(0.8) { "ann" } else { SUPERUSER };
        assert_eq!(self.rig.write(sender, message), Ok(Reply::Published(1)));
        let expires_at = own_secs.map_or(Millis::MAX, |secs| self.rig.now + Millis::from(secs) * SECOND);
        self.waiting.insert(self.published, Waiting { arrived_at: self.rig.now, expires_at, longest_absence: 0 });
        self.published += 1;
    }

    fn pass(&mut self) {
        self.rig.pass(self.rng.random_range(1..EXPIRY / 2));
        let Some(since) = self.absent_since else { return };
        for waiting in self.waiting.values_mut() {
            waiting.longest_absence = waiting.longest_absence.max(self.rig.now - since.max(waiting.arrived_at));
        }
    }

    fn stop_backend(&mut self) {
        if self.absent_since.is_none() {
            self.rig.disconnect("backend");
            self.absent_since = Some(self.rig.now);
        }
    }

    fn start_backend(&mut self) {
        if self.absent_since.take().is_some() {
            self.rig.start_backend(self.reading);
        }
    }

    /// No consumer could connect while the broker was down, so the absence begins again.
    fn crash(&mut self) {
        self.rig.crash();
        self.rig.settle();
        self.absent_since = Some(self.rig.now);
    }

    fn work(&mut self) {
        self.start_backend();
        let got: Vec<usize> = self.rig.texts("backend").iter().map(|text| text.parse().unwrap()).collect();
        assert!(got.is_sorted() && got.iter().all(|number| self.waiting.contains_key(number)), "{got:?}");
        for (number, waiting) in std::mem::take(&mut self.waiting) {
            let has_expired_after = |absence| waiting.expires_at <= self.rig.now || waiting.longest_absence >= absence;
            if got.contains(&number) {
                assert!(!has_expired_after(EXPIRY + LATENESS_MAX), "{number} has not expired");
                self.delivered += 1;
            } else {
                assert!(has_expired_after(EXPIRY), "{number} is lost");
                self.expired += 1;
            }
        }
    }
}
