//! A message of the model, and what has become of it.

use std::time::Duration;

use ciqadamq_core::WorkFailure;

/// A message's position in the site's list.
pub type Number = usize;

/// Each kind has a queue.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    #[default]
    Text,
    Push,
}

/// What a bad text does to its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Harm {
    /// The application responds with 500.
    Throws,
    ThrowsOnce,
    /// The response has this status, and asks for a wait of a minute.
    Refused(u16),
    /// The application ends with all its requests, and starts again.
    Crashes,
    /// The worker hangs until it is killed.
    Hangs,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    Done,
    Parked,
}

#[derive(Debug, Default, Clone)]
pub struct Message {
    pub kind: Kind,
    pub lane: u64,
    pub at: Duration,
    pub harm: Option<Harm>,
    /// The users who get a push event when the application has handled it.
    pub absent: u64,
    pub failure: Option<WorkFailure>,
    pub first_handled: Option<Duration>,
    pub times_handled: usize,
    pub end: Option<End>,
}

impl Message {
    pub fn text(lane: u64, at_secs: f64) -> Self {
        Self { lane, at: Duration::from_secs_f64(at_secs), ..Self::default() }
    }

    /// The seconds until the application has handled it.
    pub fn delay(&self) -> f64 {
        self.first_handled.map_or(f64::INFINITY, |handled| (handled - self.at).as_secs_f64())
    }
}
