//! Collects the broken rules of a run, so that one fault does not hide the next.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ciqadamq_tests::happens_within;

/// Only a failing run waits this long for anything.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// A run that has already failed goes on only to find other kinds of violation.
const PATIENCE_AFTER_VIOLATION: Duration = Duration::from_secs(10);
/// The output has this many violations of each kind and step, and counts the rest.
const SHOWN_MAX: usize = 2;

/// The rule that was broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An acknowledged message has not reached one of the backend's queues.
    LostForBackend,
    /// A device lacks a message, and no dropped event, missing Session Present or new epoch says so.
    LostSilently,
    /// A device has got a message again, at QoS 2 or on the same connection.
    Repeated,
    /// A message has reached a device after a later one from the same sender.
    Reordered,
    /// A client has called its app's handler before the previous call had ended.
    Overlapped,
    /// A message stays in a device's outbox, or its app never learns that it was sent.
    Pending,
    /// A good message is parked, or a bad one is not.
    WronglyParked,
    /// An epoch has changed without a loss, or has stayed after one.
    WrongEpoch,
    /// A full store has dropped messages that the manual ranks above those that it has kept.
    DroppedOutOfTurn,
    /// A client has got a message that was meant for others, or has been given the means.
    Misdelivered,
    /// A message has arrived with another payload or other properties.
    Altered,
    /// A session has ended without a cause in the sequence.
    SessionLost,
    /// A healthy client was disconnected without a cause in the sequence.
    Disconnected,
    /// A message was refused without a cause in the sequence.
    Refused,
    /// The broker has refused what a worker forwards, and would do so at each attempt.
    ForwardRefused,
    /// A copy of the example backend cannot start, or has ended by itself.
    BackendFailed,
    /// Something that a step waits for has not happened.
    Stuck,
    /// The list of problems omits a trouble, or names one that does not exist.
    WrongStatus,
    /// A node has exceeded its memory limit.
    OverMemoryLimit,
    /// A command of the operator has failed.
    CommandFailed,
}

pub struct Violations {
    began: Instant,
    step: Mutex<&'static str>,
    /// By kind and step.
    found: Mutex<BTreeMap<(Kind, &'static str), Vec<String>>>,
}

impl Violations {
    pub fn new() -> Self {
        Self { began: Instant::now(), step: Mutex::default(), found: Mutex::default() }
    }

    /// Prints the step. Later violations carry its name.
    pub fn begin_step(&self, name: &'static str) {
        *self.step.lock().unwrap() = name;
        self.say(name);
    }

    /// Prints a line with the time.
    pub fn say(&self, text: &str) {
        println!("{:6.1} s  {text}", self.began.elapsed().as_secs_f64());
    }

    pub fn add(&self, kind: Kind, text: String) {
        let step = *self.step.lock().unwrap();
        let mut found = self.found.lock().unwrap();
        let similar = found.entry((kind, step)).or_default();
        if similar.len() < SHOWN_MAX {
            self.say(&format!("  VIOLATION {kind:?}: {text}"));
        }
        similar.push(text);
    }

    /// Waits until `check` succeeds. Otherwise its last error is a violation.
    pub fn expect(&self, kind: Kind, mut check: impl FnMut() -> Result<(), String>) {
        if !happens_within(self.patience(), || check().is_ok())
            && let Err(text) = check()
        {
            self.add(kind, text);
        }
    }

    /// A repeat, an overlap or a wrong order shortens no wait, or a slow message would be reported as lost.
    pub fn patience(&self) -> Duration {
        let is_harmless = |kind: &Kind| matches!(kind, Kind::Repeated | Kind::Reordered | Kind::Overlapped);
        let is_moving = self.found.lock().unwrap().keys().all(|(kind, _)| is_harmless(kind));
        if is_moving { PATIENCE } else { PATIENCE_AFTER_VIOLATION }
    }

    pub fn assert_none(&self) {
        let mut report = String::new();
        for ((kind, step), texts) in self.found.lock().unwrap().iter() {
            writeln!(report, "{kind:?} ({}) while {step}", texts.len()).unwrap();
            for text in texts.iter().take(SHOWN_MAX) {
                writeln!(report, "    {text}").unwrap();
            }
        }
        assert!(report.is_empty(), "the run has violations:\n{report}");
    }
}
