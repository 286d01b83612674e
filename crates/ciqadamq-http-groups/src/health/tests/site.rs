//! Runs the state machines of all nodes on simulated time, and checks what must always hold.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::time::Instant;

use super::message::{End, Kind, Message, Number};
use super::queue::Queue;
use super::server::{Call, Server, status};
use crate::health::{Admission, Config, Effects, Health, History, Item, LIST_MAX, Request};
use crate::response::{RequestError, Valid};

pub const TIMEOUT: Duration = Duration::from_secs(15);
pub const REQUESTS_MAX: u16 = 16;
pub const EVENT_REQUESTS_MAX: u16 = 4;
const COMMIT_SECS: f64 = 0.003;
const HANDOVER_SECS: f64 = 0.25;

pub type CallId = usize;

pub enum Event {
    Publish(Number),
    Commit(Kind, Effects<Number>),
    EndWait(Kind, u64),
    Wake(Kind),
    Attach(Kind),
    Arrive(CallId),
    Step(CallId, Option<Number>),
    Abandon(CallId),
    Kill(CallId),
    Response(CallId, Result<Valid, RequestError>),
}

pub struct Site {
    pub has_batches: bool,
    pub server: Server,
    pub random: StdRng,
    pub now: Duration,
    pub messages: Vec<Message>,
    pub calls: Vec<Call>,
    /// The time of each request.
    pub sent: Vec<f64>,
    pub crashes: usize,
    start: Instant,
    events: BTreeMap<(Duration, u64), Event>,
    scheduled: u64,
    readers: [Reader; 2],
    open: HashMap<CallId, (Kind, Request<Number>)>,
    /// For each sender, the time of the latest text that the application has handled.
    latest: HashMap<u64, Duration>,
}

/// One queue, with its state on each node.
struct Reader {
    queue: Queue,
    nodes: Vec<Health<Number>>,
    node: usize,
    is_attached: bool,
    wakes_at: Option<Instant>,
}

impl Site {
    /// In a cluster, texts and push events begin on different nodes.
    pub fn new(seed: u64, has_batches: bool, nodes: usize, server: Server) -> Self {
        let reader = |kind| {
            let mut states: Vec<_> = (0..nodes).map(|_| Health::new(config(has_batches, kind))).collect();
            states.iter_mut().for_each(|health| health.has_other_nodes = nodes > 1);
            let node = kind as usize % nodes;
            Reader { queue: Queue::default(), nodes: states, node, is_attached: true, wakes_at: None }
        };
        Self {
            has_batches,
            server,
            random: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            messages: Vec::new(),
            calls: Vec::new(),
            sent: Vec::new(),
            crashes: 0,
            start: Instant::now(),
            events: BTreeMap::new(),
            scheduled: 0,
            readers: [Kind::Text, Kind::Push].map(reader),
            open: HashMap::new(),
            latest: HashMap::new(),
        }
    }

    pub fn publish(&mut self, message: Message) -> Number {
        let number = self.messages.len();
        self.after((message.at - self.now).as_secs_f64() + COMMIT_SECS, Event::Publish(number));
        self.messages.push(message);
        number
    }

    pub fn publish_all(&mut self, messages: impl Iterator<Item = Message>) {
        for message in messages {
            self.publish(message);
        }
    }

    /// Lets the senders from 0 on write so many texts a second in all. Each text causes `absent` push events.
    pub fn chat(&mut self, senders: u64, rate: f64, until_secs: f64, absent: u64) {
        let mut secs = self.now.as_secs_f64();
        while secs < until_secs {
            secs += self.random.random_range(0.0..2.0 / rate);
            let lane = self.random.random_range(0..senders);
            self.publish(Message { absent, ..Message::text(lane, secs) });
        }
    }

    pub fn run_until(&mut self, secs: f64) {
        let end = Duration::from_secs_f64(secs);
        while let Some(entry) = self.events.first_entry().filter(|entry| entry.key().0 <= end) {
            let ((at, _), event) = entry.remove_entry();
            self.now = at;
            self.handle(event);
        }
        self.now = end;
    }

    /// Whether some node reports that the backend is down.
    pub fn is_reported(&mut self) -> bool {
        let now = self.start + self.now;
        self.readers.iter_mut().flat_map(|reader| &mut reader.nodes).any(|health| health.fault(now).is_some())
    }

    /// Whether `ciqadamq status` is critical, because the backend is down or many messages wait after timeouts.
    pub fn is_critical(&mut self) -> bool {
        let now = self.start + self.now;
        self.is_reported() || self.readers.iter().flat_map(|reader| &reader.nodes).any(|health| health.is_stalled(now))
    }

    /// Does what a reload with another `max_event_requests` does.
    pub fn set_event_requests(&mut self, limit: u16) {
        for health in &mut self.readers[Kind::Push as usize].nodes {
            health.configure(Config { event_requests_max: Some(limit), ..config(self.has_batches, Kind::Push) });
        }
    }

    pub fn after(&mut self, secs: f64, event: Event) {
        self.at(self.now + Duration::from_secs_f64(secs), event);
    }

    pub fn after_about(&mut self, secs: f64, event: Event) {
        let factor = self.random.random_range(0.9..1.1);
        self.after(secs * factor, event);
    }

    pub fn note_handled(&mut self, number: Number) {
        let message = &mut self.messages[number];
        message.times_handled += 1;
        if message.first_handled.is_some() {
            return;
        }
        message.first_handled = Some(self.now);
        if message.kind == Kind::Text {
            let earlier = self.latest.insert(message.lane, message.at);
            assert!(earlier <= Some(message.at), "{message:?} has been overtaken");
        }
        let absent = message.absent;
        let first = if absent == 1 { self.random.random_range(0..600) } else { 0 };
        for lane in first..first + absent {
            self.publish(Message { kind: Kind::Push, lane, at: self.now, ..Message::default() });
        }
    }

    fn at(&mut self, at: Duration, event: Event) {
        self.scheduled += 1;
        self.events.insert((at, self.scheduled), event);
    }

    fn handle(&mut self, event: Event) {
        let kind = match event {
            Event::Arrive(id) => return self.arrive(id),
            Event::Step(id, handled) => return self.step(id, handled),
            Event::Abandon(id) => return self.abandon(id),
            Event::Kill(id) => return self.end(id, Err(status(502))),
            Event::Response(id, result) => self.finish(id, result),
            Event::Publish(number) => {
                let Message { kind, lane, .. } = self.messages[number];
                self.readers[kind as usize].queue.add(lane, number);
                kind
            }
            Event::Commit(kind, effects) => {
                self.commit(kind, effects);
                kind
            }
            Event::EndWait(kind, lane) => {
                self.readers[kind as usize].queue.end_wait(lane, self.now);
                kind
            }
            Event::Attach(kind) => {
                let reader = &mut self.readers[kind as usize];
                reader.queue.take_back();
                reader.node = (reader.node + 1) % reader.nodes.len();
                reader.is_attached = true;
                kind
            }
            Event::Wake(kind) => return self.read(kind),
        };
        // One commit brings the reader all its messages at once.
        self.at(self.now, Event::Wake(kind));
    }

    fn finish(&mut self, id: CallId, result: Result<Valid, RequestError>) -> Kind {
        let (kind, request) = self.open.remove(&id).unwrap();
        let Reader { nodes, node, .. } = &mut self.readers[kind as usize];
        nodes[*node].finish(request, result, self.start + self.now);
        kind
    }

    fn commit(&mut self, kind: Kind, effects: Effects<Number>) {
        for (number, verdict) in effects.verdicts {
            let message = &mut self.messages[number];
            let wait = self.readers[kind as usize].queue.finish(message, verdict, self.now, &mut self.random);
            assert!(message.end != Some(End::Done) || message.times_handled > 0, "{message:?} is lost");
            let lane = message.lane;
            if let Some(end) = wait {
                self.at(end, Event::EndWait(kind, lane));
            }
        }
        for number in effects.resumed {
            self.readers[kind as usize].queue.end_wait(self.messages[number as usize].lane, Duration::MAX);
        }
    }

    /// Does what the reader's loop does.
    fn read(&mut self, kind: Kind) {
        let now = self.start + self.now;
        let reader = &mut self.readers[kind as usize];
        if !reader.is_attached {
            return;
        }
        let node = reader.node;
        let health = &mut reader.nodes[node];
        health.fault(now);
        while let Some((number, is_retry)) = reader.queue.assign() {
            let Message { lane, failure, .. } = self.messages[number];
            let id = number as u128;
            health.hold(Item {
                message: number,
                id,
                number: number as u64,
                origin: lane,
                is_retry,
                failure,
                bytes: 0,
                history: History::default(),
            });
        }
        let requests: Vec<_> = std::iter::from_fn(|| health.start(now, |_| Admission::Admitted)).collect();
        let effects = health.take_effects();
        let hands_over = health.should_hand_over(now);
        let wake_at = health.wake_at(now).filter(|at| reader.wakes_at.replace(*at) != Some(*at));
        if hands_over {
            health.release();
            reader.is_attached = false;
            self.after(HANDOVER_SECS, Event::Attach(kind));
        }
        if let Some(at) = wake_at {
            self.at(at - self.start, Event::Wake(kind));
        }
        if !effects.verdicts.is_empty() || !effects.resumed.is_empty() {
            self.after(COMMIT_SECS, Event::Commit(kind, effects));
        }
        requests.into_iter().for_each(|request| self.send(kind, node, request));
    }

    fn send(&mut self, kind: Kind, node: usize, request: Request<Number>) {
        let lanes: BTreeSet<_> = request.items.iter().map(|item| item.origin).collect();
        let lengths = if self.has_batches { 0..=LIST_MAX } else { 1..=1 };
        assert!(lanes.len() == request.items.len() && lengths.contains(&lanes.len()));
        assert!(self.open.values().filter(|(other, _)| *other == kind).count() <= REQUESTS_MAX.into());
        let id = self.calls.len();
        let items = request.items.iter().map(|item| item.message).collect();
        self.calls.push(Call { node, items, done: Vec::new(), has_response: false });
        self.sent.push(self.now.as_secs_f64());
        self.open.insert(id, (kind, request));
        self.after_about(0.001, Event::Arrive(id));
    }
}

/// The default settings.
fn config(has_batches: bool, kind: Kind) -> Config {
    let event_requests_max = (has_batches && kind == Kind::Push).then_some(EVENT_REQUESTS_MAX);
    Config { has_batches, requests_max: REQUESTS_MAX, event_requests_max, timeout: TIMEOUT }
}
