//! Judges whether a consumer works.
//!
//! librdkafka reports an error such as a forbidden topic once, and never its end. So a consumer that has met one is replaced
//! after a while, and the next one shows whether the error lasts.

use std::time::{Duration, Instant};

/// How long a consumer has its partitions without an error before it counts as working.
const PROOF: Duration = Duration::from_secs(3);
/// A group takes some seconds to notice a lost member, and to share out the partitions.
const ASSIGNMENT_WAIT: Duration = Duration::from_secs(30);
/// How long after an error a consumer is replaced.
const RETEST: Duration = Duration::from_secs(8);
/// The same if it still gets records, because each replacement interrupts the whole group.
const RETEST_WHILE_READING: Duration = Duration::from_secs(60);

/// One consumer's time in its group.
pub struct Membership {
    joined_at: Instant,
    assigned_at: Option<Instant>,
    /// When it first met an error, and how long after that it is replaced.
    failure: Option<(Instant, Duration)>,
}

/// How a consumer is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// It is too early to tell.
    Open,
    /// It has its share of the partitions, and has met no error.
    Working,
    /// Its group has not responded for long.
    Unassigned,
    /// It is time to replace it.
    Failed,
}

impl Membership {
    /// For a consumer that has just subscribed.
    pub fn new(now: Instant) -> Self {
        Self { joined_at: now, assigned_at: None, failure: None }
    }

    /// Notes that the group has given the consumer its share, which may be empty.
    pub fn note_assignment(&mut self, now: Instant) {
        self.assigned_at.get_or_insert(now);
    }

    /// Notes an error that only an operator can end.
    pub fn note_error(&mut self, now: Instant) {
        self.failure.get_or_insert((now, RETEST));
    }

    /// Notes a fetched record.
    pub fn note_record(&mut self) {
        if let Some((_, wait)) = &mut self.failure {
            *wait = RETEST_WHILE_READING;
        }
    }

    /// How the consumer is doing now.
    pub fn standing(&self, now: Instant) -> Standing {
        match (self.failure, self.assigned_at) {
            (Some((at, wait)), _) if at + wait <= now => Standing::Failed,
            (None, Some(at)) if at + PROOF <= now => Standing::Working,
            (None, None) if self.joined_at + ASSIGNMENT_WAIT <= now => Standing::Unassigned,
            _ => Standing::Open,
        }
    }
}
