//! A ledger between a link that stalls and drops frames, and a log that is slow and fails.

use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use tokio::sync::oneshot::error::TryRecvError;

use super::*;

const STEP: Duration = Duration::from_millis(20);
const COMMIT_MAX: Duration = Duration::from_millis(300);
const WAIT_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq)]
enum Place {
    Queued,
    Received,
    Dropped,
}

struct Message {
    sent: Instant,
    place: Place,
    verdict: Option<Verdict>,
    is_acknowledged: bool,
}

/// The messages are numbered by their positions.
struct Model {
    random: StdRng,
    now: Instant,
    next_check: Instant,
    ledger: Ledger,
    messages: Vec<Message>,
    /// The record on its way, and when it arrives.
    commit: Option<(Record, Instant)>,
    log_fails: bool,
    /// What the log says: whether the node is behind, and up to when it has missed messages.
    is_behind: bool,
    missed_until: Option<Instant>,
    records: usize,
}

impl Model {
    fn new(seed: u64) -> Self {
        let now = Instant::now();
        Self {
            random: StdRng::seed_from_u64(seed),
            now,
            next_check: now,
            ledger: Ledger::default(),
            messages: Vec::new(),
            commit: None,
            log_fails: false,
            is_behind: false,
            missed_until: None,
            records: 0,
        }
    }

    fn oldest(&self) -> Option<Instant> {
        self.messages.iter().find(|message| message.place == Place::Queued).map(|message| message.sent)
    }

    fn publish(&mut self, place: Place) {
        let verdict = match place {
            Place::Dropped => self.ledger.add_dropped(self.now),
            _ => self.ledger.add_queued(self.messages.len() as u64 + 1, self.now),
        };
        self.messages.push(Message { sent: self.now, place, is_acknowledged: verdict.is_none(), verdict });
    }

    /// Moves the frames of at least this age out of the queue, and returns the last number.
    fn dequeue(&mut self, age: Duration, place: Place) -> u64 {
        let count = self.messages.partition_point(|message| message.sent + age <= self.now);
        for message in self.messages[..count].iter_mut().filter(|message| message.place == Place::Queued) {
            message.place = place;
        }
        count as u64
    }

    fn confirm(&mut self, lag: Duration) {
        let number = self.dequeue(lag, Place::Received);
        self.ledger.confirm(number, self.oldest(), self.now);
    }

    fn discard(&mut self, age: Duration) {
        let number = self.dequeue(age, Place::Dropped);
        self.ledger.discard(number);
    }

    fn step(&mut self) {
        self.now += STEP;
        if let Some((record, _)) = self.commit.take_if(|(_, at)| *at <= self.now) {
            // A record that has failed may take effect all the same.
            if !self.log_fails || self.random.random() {
                self.is_behind = record.is_behind;
                self.missed_until = self.missed_until.max(record.missed);
            }
            self.ledger.recorded(record, !self.log_fails);
        }
        if self.commit.is_none() && self.next_check <= self.now {
            self.next_check = self.now + CHECK_EVERY;
            let arrival = self.now + self.random.random_range(Duration::ZERO..COMMIT_MAX);
            self.commit = self.ledger.due_record(self.oldest(), self.now).map(|record| (record, arrival));
            self.records += usize::from(self.commit.is_some());
        }
        self.check();
    }

    fn check(&mut self) {
        for message in &mut self.messages {
            match message.verdict.as_mut().map(Verdict::try_recv) {
                Some(Ok(())) => (message.verdict, message.is_acknowledged) = (None, true),
                Some(Err(TryRecvError::Closed)) => {
                    assert!(self.log_fails, "a publisher failed although the log works");
                    message.verdict = None;
                }
                Some(Err(TryRecvError::Empty)) => {
                    // An earlier record may be on its way when the time is up.
                    assert!(self.now < message.sent + WAIT_MAX + 2 * COMMIT_MAX, "a publisher waits too long");
                }
                None => {}
            }
            let is_known =
                message.place == Place::Received || self.is_behind || Some(message.sent) <= self.missed_until;
            assert!(is_known || !message.is_acknowledged, "the sender's death would lose a message in silence");
        }
    }

    /// Publishes for a while. `lag` is `None` while the link stalls.
    fn run(&mut self, time: Duration, lag: Option<Duration>, drop_rate: f64) {
        let end = self.now + time;
        while self.now < end {
            if self.random.random_bool(0.3) {
                let is_dropped = self.random.random_bool(drop_rate);
                self.publish(if is_dropped { Place::Dropped } else { Place::Queued });
            }
            if let Some(lag) = lag {
                self.confirm(lag);
            }
            self.step();
        }
    }

    /// The newest acknowledged message that the node will never get.
    fn newest_loss(&self) -> Option<Instant> {
        let lost = self.messages.iter().filter(|message| message.is_acknowledged && message.place == Place::Dropped);
        lost.map(|message| message.sent).max()
    }
}

#[test]
fn the_log_knows_of_every_acknowledged_message_that_the_node_lacks_and_no_publisher_waits_long() {
    for seed in 0..50 {
        println!("seed {seed}");
        let mut model = Model::new(seed);
        let drop_rate = if seed % 2 == 0 { 0.0 } else { 0.02 };
        for _ in 0..8 {
            model.log_fails = model.random.random_bool(0.2);
            let [time, lag] = [4000, 2500].map(|max| Duration::from_millis(model.random.random_range(0..max)));
            match model.random.random_range(0..4) {
                0 => model.run(time, None, drop_rate),
                1 => model.run(time, Some(lag), drop_rate),
                2 if drop_rate > 0.0 => model.discard(lag),
                _ => model.run(time, Some(STEP), 0.0),
            }
        }
        model.log_fails = false;
        model.run(Duration::from_secs(2), Some(STEP), 0.0);
        assert!(!model.is_behind, "the node has caught up");
        assert_eq!(model.missed_until, model.newest_loss());
    }
}

#[test]
fn a_short_stall_needs_no_record_and_a_long_one_delays_publishers_once() {
    let mut model = Model::new(0);
    model.run(Duration::from_millis(1800), None, 0.0);
    assert!(model.messages.iter().all(|message| !message.is_acknowledged));
    model.run(Duration::from_secs(1), Some(STEP), 0.0);
    assert_eq!(model.records, 0);

    model.run(Duration::from_secs(30), None, 0.0);
    assert_eq!(model.records, 1);
    assert!(model.messages.iter().all(|message| message.is_acknowledged));
}

#[test]
fn dropped_frames_are_recorded_while_the_node_stays_away() {
    let mut model = Model::new(0);
    model.run(4 * MISSED_EVERY, None, 1.0);
    assert!(model.missed_until > Some(model.now - 2 * MISSED_EVERY));
    assert!(model.records <= 5, "{}", model.records);
}
