//! Users, workers and a clock around a scheduler. It checks the order and the windows at each step.

use std::collections::{BTreeMap, VecDeque};

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::scheduler::window::USUAL_MAX;
use crate::scheduler::*;

/// A worker handles one message in this time.
const TICK: Millis = 20;
const RESTART: Millis = 500;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Verdict {
    Acknowledge,
    Refuse,
    Crash,
    Hang,
}

#[derive(Clone, Copy)]
pub struct Sent {
    pub user: LaneId,
    pub at: Millis,
    pub expires_at: Millis,
    /// What every worker does with it, unless the scenario says otherwise.
    pub verdict: Verdict,
}

#[derive(Default)]
pub struct Worker {
    session: Option<SessionId>,
    inbox: VecDeque<Place>,
    starts_at: Millis,
    is_hung: bool,
    /// The time that it needs for a message, if that is more than a tick.
    pub job: Millis,
    busy_for: Millis,
    /// Whether it has a new Client Identifier after each start.
    pub changes_name: bool,
    pub attempts: usize,
    pub handled: usize,
}

impl Worker {
    pub fn holds_messages(&self) -> bool {
        !self.inbox.is_empty()
    }
}

pub struct World {
    pub scheduler: Scheduler,
    pub rng: StdRng,
    pub now: Millis,
    pub workers: Vec<Worker>,
    /// The messages that are not acknowledged.
    pub open: BTreeMap<Place, Sent>,
    pub delay_max: Millis,
    pub crashes: usize,
    by_user: BTreeMap<LaneId, VecDeque<Place>>,
    expiring: Vec<Place>,
    last_id: u64,
}

impl World {
    pub fn new(seed: u64, workers: usize, settings: WorkSettings) -> Self {
        println!("seed {seed}");
        Self {
            scheduler: Scheduler { settings, judgement: Some(Box::default()), ..Scheduler::default() },
            rng: StdRng::seed_from_u64(seed),
            now: seed.cast_signed(),
            workers: std::iter::repeat_with(Worker::default).take(workers).collect(),
            open: BTreeMap::new(),
            delay_max: 0,
            crashes: 0,
            by_user: BTreeMap::new(),
            expiring: Vec::new(),
            last_id: 1_000_000,
        }
    }

    pub fn send(&mut self, user: LaneId, verdict: Verdict) -> Place {
        self.send_for(Millis::MAX, user, verdict)
    }

    /// The message expires after this time.
    pub fn send_for(&mut self, lifetime: Millis, user: LaneId, verdict: Verdict) -> Place {
        self.last_id += 1;
        self.open
            .insert(self.last_id, Sent { user, at: self.now, expires_at: self.now.saturating_add(lifetime), verdict });
        if lifetime < Millis::MAX {
            self.expiring.push(self.last_id);
        }
        self.by_user.entry(user).or_default().push_back(self.last_id);
        self.scheduler.add(user, self.last_id);
        self.last_id
    }

    /// Users 1 to 50 send `rate` good messages a second. `fault` gets a worker's number and a user, and may overrule a verdict.
    pub fn run(
        &mut self,
        secs: Millis,
        rate: f64,
        mut fault: impl FnMut(&mut StdRng, usize, LaneId) -> Option<Verdict>,
    ) {
        for _ in 0..secs * 1000 / TICK {
            self.now += TICK;
            if self.rng.random_bool(rate * TICK as f64 / 1000.0) {
                let user = self.rng.random_range(1..=50);
                self.send(user, Verdict::Acknowledge);
            }
            if self.open.is_empty() {
                continue;
            }
            self.dispatch();
            for at in 0..self.workers.len() {
                if let Some(&place) = self.workers[at].inbox.front().filter(|_| !self.workers[at].is_hung) {
                    let worker = &mut self.workers[at];
                    worker.busy_for += TICK;
                    if worker.busy_for < worker.job {
                        continue;
                    }
                    worker.busy_for = 0;
                    let Sent { user, verdict, .. } = self.open[&place];
                    let verdict = fault(&mut self.rng, at, user).unwrap_or(verdict);
                    self.handle(at, place, verdict);
                }
            }
        }
    }

    pub fn run_well(&mut self, secs: Millis, rate: f64) {
        self.run(secs, rate, |_, _, _| None);
    }

    pub fn stop(&mut self, at: usize, attempt: Attempt) {
        let worker = &mut self.workers[at];
        let Some(session) = worker.session.take() else { return };
        self.scheduler.leave(session);
        for place in worker.inbox.drain(..).rev() {
            assert_eq!(self.scheduler.finish(session, place, attempt, self.now), Some(true));
        }
        (worker.starts_at, worker.is_hung) = (self.now + RESTART, false);
        self.crashes += 1;
    }

    pub fn expire(&mut self, place: Place) {
        let user = self.open.remove(&place).unwrap().user;
        self.by_user.get_mut(&user).unwrap().retain(|own| *own != place);
        self.scheduler.note_loss(user, place, None);
        self.scheduler.remove(user, place);
    }

    pub fn parked(&self) -> Vec<Place> {
        self.scheduler.failed(FailedState::Parked, 0).map(|(place, _)| place).collect()
    }

    fn dispatch(&mut self) {
        self.start_workers();
        self.expire_waiting();
        while self.scheduler.review_vacancy(|place| Some(self.open[&place].expires_at)) {}
        if self.scheduler.deadline() <= self.now {
            for session in self.scheduler.overdue(self.now) {
                self.stop(self.worker_of(session), Attempt::Returned);
            }
            while self.scheduler.end_wait(self.now) {}
            assert!(self.scheduler.deadline() > self.now);
        }
        while let Some((session, place)) = self.scheduler.next(self.now, true, |_, _| true) {
            self.scheduler.shorten_relief(session);
            let mut unparked =
                self.by_user[&self.open[&place].user].iter().filter(|own| self.scheduler.parked(**own).is_none());
            assert!(!self.scheduler.settings.is_ordered || unparked.next() == Some(&place), "it overtakes another");
            assert!(self.workers.iter().all(|worker| !worker.inbox.contains(&place)), "it is in flight twice");
            let at = self.worker_of(session);
            let inbox = &mut self.workers[at].inbox;
            inbox.push_back(place);
            assert!(inbox.len() <= USUAL_MAX);
            let retries: Vec<_> = inbox.iter().filter_map(|held| self.scheduler.failing.get(held)).collect();
            let is_alone = retries.len() == 1 || retries.iter().all(|record| record.returns == 0);
            assert!(is_alone || !self.scheduler.settings.is_ordered, "a message that has returned has company");
            self.workers[at].attempts += 1;
        }
    }

    fn start_workers(&mut self) {
        for (at, worker) in self.workers.iter_mut().enumerate() {
            if worker.session.is_none() && worker.starts_at <= self.now {
                self.last_id += 1;
                let session = *worker.session.insert(SessionId(self.last_id));
                let name = if worker.changes_name { self.last_id } else { at as u64 };
                self.scheduler.join(session);
                self.scheduler.introduce(session, &name.to_string());
            }
        }
    }

    fn expire_waiting(&mut self) {
        for place in std::mem::take(&mut self.expiring) {
            let is_held = self.workers.iter().any(|worker| worker.inbox.contains(&place));
            match self.open.get(&place) {
                Some(sent) if sent.expires_at <= self.now && !is_held => self.expire(place),
                Some(_) => self.expiring.push(place),
                None => {}
            }
        }
    }

    fn handle(&mut self, at: usize, place: Place, verdict: Verdict) {
        let attempt = match verdict {
            Verdict::Crash => return self.stop(at, Attempt::Returned),
            Verdict::Hang => return self.workers[at].is_hung = true,
            Verdict::Refuse => Attempt::Failed(FailureReason::FailureCode(0x80)),
            Verdict::Acknowledge => Attempt::Succeeded,
        };
        let worker = &mut self.workers[at];
        worker.inbox.pop_front();
        let is_kept = self.scheduler.finish(worker.session.unwrap(), place, attempt, self.now);
        assert_eq!(is_kept, Some(verdict == Verdict::Refuse));
        if verdict == Verdict::Acknowledge {
            let sent = self.open.remove(&place).unwrap();
            self.by_user.get_mut(&sent.user).unwrap().retain(|own| *own != place);
            self.delay_max = self.delay_max.max(self.now - sent.at);
            worker.handled += 1;
        }
    }

    fn worker_of(&self, session: SessionId) -> usize {
        self.workers.iter().position(|worker| worker.session == Some(session)).unwrap()
    }
}
