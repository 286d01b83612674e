//! One node's proposer and its clients on a simulated clock. All times are microseconds.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;

use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::Instant;

use super::{Load, Lockstep, Pacing, Pause, STEP};

pub(super) const SECOND: u64 = 1_000_000;
const RUN_SECS: u64 = 10;
/// The time in which the node reads one request.
const READ: u64 = 20;

#[derive(Debug, Clone, Copy)]
pub(super) enum Client {
    /// Publishes `burst` messages on one connection at each tick.
    Steady { tick: u64, burst: u64 },
    /// Many devices that publish at random times.
    Crowd { per_second: u64 },
    /// Awaits `in_a_row` publishes at each tick.
    Backend { tick: u64, in_a_row: u64 },
    /// Keeps `window` requests open, and sends the next one `think` after a commit.
    Loop { request: Request, window: u64, think: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Request {
    Publish,
    /// A message in an exchange between several connections, which no [`Lockstep`] sees as a whole.
    Response,
    /// A worker's acknowledgement, for which its next message waits.
    Ack,
    Login,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Site {
    /// The average time of a commit.
    pub(super) commit: u64,
    pub(super) is_clustered: bool,
    pub(super) has_pauses: bool,
}

pub(super) struct Figures {
    pub(super) commits_per_request: f64,
    /// The mean time from a request to its commit.
    pub(super) wait: f64,
    /// Each client's committed requests a second.
    pub(super) rates: Vec<f64>,
}

pub(super) fn run(seed: u64, site: Site, clients: &[Client]) -> Figures {
    let start = Instant::now();
    let sender = |&client| Sender { client, lockstep: Lockstep::default(), open: 0, done: 0 };
    let mut model = Model {
        site,
        random: SmallRng::seed_from_u64(seed),
        start,
        now: 0,
        events: BinaryHeap::new(),
        senders: clients.iter().map(sender).collect(),
        pacing: Pacing::new(start, site.is_clustered),
        proposer: Proposer::Idle,
        waiting: Vec::new(),
        load: Load::default(),
        commits: 0,
        waited: 0,
    };
    for (index, client) in clients.iter().enumerate() {
        // A loop joins traffic that is being paused already.
        let earliest = if matches!(client, Client::Loop { .. }) { SECOND / 5 } else { 0 };
        let delay = model.random.random_range(earliest..earliest + SECOND / 10);
        model.schedule(delay, Event::Tick(index));
    }
    while let Some(Reverse((at, event))) = model.events.pop()
        && at < RUN_SECS * SECOND
    {
        let open: u64 = model.senders.iter().map(|sender| sender.open).sum();
        model.waited += open * (at - model.now);
        model.now = at;
        model.handle(event);
    }
    let done = model.senders.iter().map(|sender| sender.done as f64);
    Figures {
        commits_per_request: f64::from(model.commits) / done.clone().sum::<f64>(),
        wait: model.waited as f64 / done.clone().sum::<f64>(),
        rates: done.map(|done| done / RUN_SECS as f64).collect(),
    }
}

struct Model {
    site: Site,
    random: SmallRng,
    start: Instant,
    now: u64,
    events: BinaryHeap<Reverse<(u64, Event)>>,
    senders: Vec<Sender>,
    pacing: Pacing,
    proposer: Proposer,
    /// The sender of each request in the next batch.
    waiting: Vec<usize>,
    load: Load,
    commits: u32,
    /// The sum of all requests' waits so far.
    waited: u64,
}

struct Sender {
    client: Client,
    lockstep: Lockstep,
    open: u64,
    done: u64,
}

enum Proposer {
    Idle,
    Pausing(Pause),
    Committing(Vec<usize>),
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Tick(usize),
    Request(usize),
    /// The end of a step in the pause that follows this number of commits.
    Step(u32),
    Committed,
}

impl Model {
    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(index) => self.tick(index),
            Event::Request(index) => self.request(index),
            Event::Step(commits) if commits == self.commits => self.end_step(),
            Event::Step(_) => {}
            Event::Committed => self.confirm(),
        }
        if matches!(self.proposer, Proposer::Idle) && !self.waiting.is_empty() {
            self.load.is_urgent |= !self.site.has_pauses;
            let pause = self.pacing.begin(self.instant(), self.load);
            self.proceed(pause);
        }
    }

    fn tick(&mut self, index: usize) {
        let (requests, next) = match self.senders[index].client {
            Client::Steady { tick, burst } => (burst, tick),
            Client::Crowd { per_second } => {
                let share = -self.random.random_range(f64::EPSILON..1.0).ln();
                (1, (share * (SECOND / per_second) as f64) as u64)
            }
            Client::Backend { tick, .. } => (1, tick),
            Client::Loop { window, .. } => (window, RUN_SECS * SECOND),
        };
        let late = self.around(200);
        for number in 0..requests {
            self.schedule(late + number * READ, Event::Request(index));
        }
        self.schedule(next, Event::Tick(index));
    }

    fn request(&mut self, index: usize) {
        let now = self.instant();
        let sender = &mut self.senders[index];
        let request = match sender.client {
            Client::Steady { .. } | Client::Backend { .. } => Request::Publish,
            Client::Crowd { .. } => Request::Response,
            Client::Loop { request, .. } => request,
        };
        sender.open += 1;
        self.waiting.push(index);
        self.load.changes += 1;
        match request {
            Request::Publish | Request::Response => self.load.messages += 1,
            Request::Ack | Request::Login => self.load.awaited += 1,
        }
        self.load.is_urgent |= request == Request::Login;
        if request == Request::Publish && sender.lockstep.sent(now) {
            self.load.is_urgent = true;
            self.end_step();
        }
    }

    fn end_step(&mut self) {
        if let Proposer::Pausing(pause) = self.proposer {
            let pause = self.pacing.after_step(self.instant(), pause, self.load);
            self.proceed(pause);
        }
    }

    fn proceed(&mut self, pause: Option<Pause>) {
        if let Some(pause) = pause {
            self.proposer = Proposer::Pausing(pause);
            let step = STEP.as_micros() as u64 + self.around(1000);
            self.schedule(step, Event::Step(self.commits));
        } else {
            self.proposer = Proposer::Committing(std::mem::take(&mut self.waiting));
            self.load = Load::default();
            self.commits += 1;
            let stall = if self.random.random_range(0..500) == 0 { 10_000 } else { 0 };
            let time = self.around(self.site.commit + stall);
            self.schedule(time, Event::Committed);
        }
    }

    fn confirm(&mut self) {
        let Proposer::Committing(batch) = std::mem::replace(&mut self.proposer, Proposer::Idle) else { return };
        let now = self.instant();
        self.pacing.committed(now);
        for index in batch {
            let sender = &mut self.senders[index];
            sender.open -= 1;
            sender.done += 1;
            if sender.open == 0 {
                sender.lockstep.confirmed_all(now);
            } else {
                sender.lockstep.confirmed_some();
            }
            let think = match sender.client {
                Client::Backend { in_a_row, .. } if !sender.done.is_multiple_of(in_a_row) => 300,
                Client::Loop { think, .. } => think,
                _ => continue,
            };
            let delay = self.around(think);
            self.schedule(delay, Event::Request(index));
        }
    }

    fn around(&mut self, time: u64) -> u64 {
        self.random.random_range(time * 3 / 4..time * 5 / 4)
    }

    fn schedule(&mut self, delay: u64, event: Event) {
        self.events.push(Reverse((self.now + delay, event)));
    }

    fn instant(&self) -> Instant {
        self.start + Duration::from_micros(self.now)
    }
}
