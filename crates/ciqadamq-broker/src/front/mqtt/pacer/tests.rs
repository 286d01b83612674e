//! The pacer against simulated links and clients, a millisecond at a time.

use super::*;

/// A link with an endless buffer, and an endless backlog for it.
struct Link {
    pacer: Pacer,
    now: Millis,
    /// Bytes per millisecond.
    rate: usize,
    /// From the arrival of a message until the broker has its acknowledgement.
    latency: Millis,
    message_bytes: usize,
    /// The client acknowledges only when it holds this many messages.
    batch: usize,
    next_id: NonZeroU16,
    buffered: VecDeque<NonZeroU16>,
    /// The bytes of the first buffered message that have passed.
    progress: usize,
    arrived: VecDeque<(NonZeroU16, Millis)>,
}

/// The measurements of one simulated run.
struct Outcome {
    /// The longest time that a response would have waited in the buffer.
    delay: Millis,
    /// The part of the link's capacity that was used, in percent.
    usage: usize,
}

impl Link {
    fn new(rate: usize, latency: Millis) -> Self {
        Self {
            pacer: Pacer::default(),
            now: 0,
            rate,
            latency,
            message_bytes: 500,
            batch: 1,
            next_id: NonZeroU16::MIN,
            buffered: VecDeque::new(),
            progress: 0,
            arrived: VecDeque::new(),
        }
    }

    fn run(&mut self, duration: Millis) -> Outcome {
        let mut delay = 0;
        let mut bytes = 0;
        for _ in 0..duration {
            self.now += 1;
            self.acknowledge();
            self.send();
            delay = delay.max(self.buffered.len() * self.message_bytes / self.rate);
            bytes += self.transmit();
        }
        Outcome { delay: delay as Millis, usage: 100 * bytes / (self.rate * duration as usize) }
    }

    fn acknowledge(&mut self) {
        while self.arrived.get(self.batch - 1).is_some_and(|(_, at)| at + self.latency <= self.now) {
            for (id, _) in self.arrived.drain(..self.batch) {
                self.pacer.acknowledged(id, self.now);
            }
        }
    }

    fn send(&mut self) {
        if self.pacer.deadline().is_some_and(|at| at <= self.now) {
            self.pacer.widen(self.now);
        }
        while self.pacer.room() > 0 && self.buffered.len() + self.arrived.len() < 30_000 {
            self.pacer.sent(self.next_id, self.message_bytes, self.now);
            self.buffered.push_back(self.next_id);
            self.next_id = self.next_id.checked_add(1).unwrap_or(NonZeroU16::MIN);
        }
    }

    fn transmit(&mut self) -> usize {
        self.progress += self.rate;
        let count = (self.progress / self.message_bytes).min(self.buffered.len());
        self.arrived.extend(self.buffered.drain(..count).map(|id| (id, self.now)));
        self.progress = if self.buffered.is_empty() { 0 } else { self.progress % self.message_bytes };
        count * self.message_bytes
    }
}

#[test]
fn a_slow_link_stays_full_and_its_queue_short() {
    for (rate, latency) in [(8, 50), (16, 1), (16, 300), (16, 900), (125, 100)] {
        let Outcome { delay, usage } = Link::new(rate, latency).run(120_000);
        assert!(delay <= 3500 && usage >= 90, "{rate} kB/s and {latency} ms: {delay} ms, {usage} %");
    }
}

#[test]
fn a_fast_link_is_full_after_a_few_round_trips() {
    for (rate, latency) in [(10_000, 1), (10_000, 100), (1000, 600)] {
        let mut link = Link::new(rate, latency);
        link.run(12 * latency);
        let usage = link.run(20_000).usage;
        assert!(usage >= 95, "{rate} kB/s and {latency} ms: {usage} %");
    }
}

#[test]
fn the_limit_follows_a_link_that_changes() {
    let mut link = Link::new(125, 50);
    link.run(5000);
    link.rate = 16;
    link.run(15_000);
    assert!(link.run(30_000).delay <= 3000);
    link.rate = 1000;
    link.run(3000);
    assert!(link.run(5000).usage >= 95);
}

#[test]
fn large_messages_on_a_slow_link_do_not_raise_the_limit() {
    let mut link = Link { message_bytes: 100_000, ..Link::new(16, 50) };
    let Outcome { delay, usage } = link.run(300_000);
    assert!(delay <= 3 * 100_000 / 16 && usage >= 90, "{delay} ms, {usage} %");
}

#[test]
fn a_client_that_acknowledges_in_batches_gets_the_whole_link() {
    let mut link = Link { batch: 1000, ..Link::new(1000, 1) };
    link.run(10_000);
    assert!(link.run(30_000).usage >= 85);
}

#[test]
fn a_client_that_begins_to_take_seconds_for_each_message_gets_many_at_once() {
    let mut link = Link::new(100, 1);
    link.run(3000);
    link.latency = 3000;
    link.run(90_000);
    assert!(link.run(30_000).usage >= 85);
}

#[test]
fn an_acknowledgement_covers_the_messages_before_it() {
    let mut pacer = Pacer::default();
    let empty = pacer.room();
    let ids = [1, 2, 3].map(|id| NonZeroU16::MIN.saturating_add(id));
    for id in ids {
        pacer.sent(id, 1000, 0);
    }
    pacer.acknowledged(NonZeroU16::MAX, 1);
    assert_eq!(pacer.room(), empty - 3000);
    for id in ids.into_iter().rev() {
        pacer.acknowledged(id, 1);
        assert_eq!(pacer.room(), empty);
    }
    assert!(pacer.overtaken.is_empty());
}
