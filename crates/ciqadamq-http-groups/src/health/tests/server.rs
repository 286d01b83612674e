//! A proxy in front of an application whose workers handle the items of a request in turn.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rand::rngs::StdRng;

use super::message::{Harm, Kind, Message, Number};
use super::site::{CallId, Event, Site, TIMEOUT};
use crate::response::{RequestError, Valid};

/// Decides whether the proxy responds in the application's place.
pub type Gate = Box<dyn FnMut(&mut Arrival<'_>) -> Option<RequestError>>;

/// All times are seconds.
pub struct Server {
    pub workers: usize,
    pub per_request: f64,
    pub per_text: f64,
    pub per_push: f64,
    /// A further time for a request with this many pushes.
    pub provider: fn(&mut StdRng, usize) -> f64,
    /// From this time on, the application gives up each push after the second value.
    pub pushes_fail: Option<(f64, f64)>,
    /// Whether the application fails every item at once, even one that would hang.
    pub fails_all: bool,
    /// Whether an exception ends every request that has an item.
    pub throws_always: bool,
    /// The proxy responds with this status to a request that finds no free worker.
    pub refuses_excess: Option<u16>,
    pub proxy_timeout: f64,
    /// A worker is killed after this time in one request.
    pub worker_timeout: f64,
    pub restart: f64,
    pub gate: Gate,
    pub backlog: VecDeque<CallId>,
    pub working: BTreeSet<CallId>,
    pub up_at: Duration,
}

pub struct Arrival<'a> {
    pub secs: f64,
    pub node: usize,
    pub random: &'a mut StdRng,
}

/// A request, as the server sees it.
pub struct Call {
    pub node: usize,
    pub items: VecDeque<Number>,
    pub done: Vec<Number>,
    pub has_response: bool,
}

impl Default for Server {
    fn default() -> Self {
        Self {
            workers: 5,
            per_request: 0.002,
            per_text: 0.01,
            per_push: 0.001,
            provider: |_, _| 0.0,
            pushes_fail: None,
            fails_all: false,
            throws_always: false,
            refuses_excess: None,
            proxy_timeout: 60.0,
            worker_timeout: 30.0,
            restart: 3.0,
            gate: Box::new(|_| None),
            backlog: VecDeque::new(),
            working: BTreeSet::new(),
            up_at: Duration::ZERO,
        }
    }
}

impl Server {
    /// It serves all requests at once, and each takes this long.
    pub fn concurrent(per_request: f64) -> Self {
        Self { workers: usize::MAX, per_request, per_text: 0.0001, per_push: 0.0001, ..Self::default() }
    }
}

pub fn status(status: u16) -> RequestError {
    RequestError::Status { status, retry_after: None }
}

impl Site {
    pub fn arrive(&mut self, id: CallId) {
        let mut arrival = Arrival { secs: self.now.as_secs_f64(), node: self.calls[id].node, random: &mut self.random };
        let refusal = if self.now < self.server.up_at { Some(status(502)) } else { (self.server.gate)(&mut arrival) };
        let excess = self.server.refuses_excess.filter(|_| self.server.working.len() >= self.server.workers);
        if let Some(error) = refusal.or(excess.map(status)) {
            return self.respond(id, Err(error));
        }
        self.after(self.server.proxy_timeout.min(TIMEOUT.as_secs_f64()), Event::Abandon(id));
        self.server.backlog.push_back(id);
        self.fill_workers();
    }

    /// The worker goes on with an abandoned request.
    pub fn abandon(&mut self, id: CallId) {
        let is_proxy = self.server.proxy_timeout < TIMEOUT.as_secs_f64();
        self.respond(id, Err(if is_proxy { status(504) } else { RequestError::Timeout }));
    }

    /// Goes on to a request's next item.
    pub fn step(&mut self, id: CallId, handled: Option<Number>) {
        if !self.server.working.contains(&id) {
            return;
        }
        if let Some(number) = handled {
            self.calls[id].done.push(number);
            self.note_handled(number);
        }
        let Some(number) = self.calls[id].items.pop_front() else {
            let done = &self.calls[id].done;
            let valid = Valid { status: 200, done: Some(done.iter().map(|number| *number as u128).collect()) };
            let is_valid = self.has_batches || !done.is_empty();
            return self.end(id, if is_valid { Ok(valid) } else { Err(status(500)) });
        };
        let Message { kind, harm, .. } = self.messages[number];
        let failing = self.server.pushes_fail.filter(|(from, _)| kind == Kind::Push && self.now.as_secs_f64() >= *from);
        match (harm, failing) {
            _ if self.server.fails_all => self.after(0.0, Event::Step(id, None)),
            _ if self.server.throws_always => self.end(id, Err(status(500))),
            (Some(Harm::Throws | Harm::ThrowsOnce), _) => {
                self.messages[number].harm.take_if(|harm| *harm == Harm::ThrowsOnce);
                self.end(id, Err(status(500)));
            }
            (Some(Harm::Refused(status)), _) => {
                self.end(id, Err(RequestError::Status { status, retry_after: Some(Duration::from_secs(60)) }));
            }
            (Some(Harm::Crashes), _) => self.crash(),
            (Some(Harm::Hangs), _) => {}
            (None, Some((_, secs))) => self.after(secs, Event::Step(id, None)),
            (None, None) => {
                let secs = if kind == Kind::Text { self.server.per_text } else { self.server.per_push };
                self.after(secs, Event::Step(id, Some(number)));
            }
        }
    }

    /// Frees the request's worker.
    pub fn end(&mut self, id: CallId, result: Result<Valid, RequestError>) {
        if self.server.working.remove(&id) {
            self.respond(id, result);
            self.fill_workers();
        }
    }

    fn crash(&mut self) {
        self.crashes += 1;
        self.server.up_at = self.now + Duration::from_secs_f64(self.server.restart);
        let working = std::mem::take(&mut self.server.working);
        for id in working.into_iter().chain(std::mem::take(&mut self.server.backlog)) {
            self.respond(id, Err(status(502)));
        }
    }

    fn fill_workers(&mut self) {
        while self.server.working.len() < self.server.workers
            && let Some(id) = self.server.backlog.pop_front()
        {
            self.server.working.insert(id);
            self.after(self.server.worker_timeout, Event::Kill(id));
            let pushes = self.calls[id].items.iter().filter(|number| self.messages[**number].kind == Kind::Push);
            let provider = (self.server.provider)(&mut self.random, pushes.count());
            self.after_about(self.server.per_request + provider, Event::Step(id, None));
        }
    }

    fn respond(&mut self, id: CallId, result: Result<Valid, RequestError>) {
        if !std::mem::replace(&mut self.calls[id].has_response, true) {
            self.after_about(0.001, Event::Response(id, result));
        }
    }
}
