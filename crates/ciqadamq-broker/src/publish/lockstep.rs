//! Recognises a sender that waits for its confirmations before it sends more. No I/O and no clock.
//!
//! The log pauses before a commit while other traffic makes that worthwhile. Such a sender would get one round of messages
//! through for each pause. It is silent during a pause, and sends again right after it.

use std::time::Duration;

use tokio::time::Instant;

/// A shorter silence before the last confirmation has included no pause.
const SILENCE_MIN: Duration = Duration::from_millis(2);
/// A sender at its own pace rarely looks like that so many times in a row.
const ROUNDS_MIN: u8 = 4;

#[derive(Default)]
pub(crate) struct Lockstep {
    /// A message until this time is a reaction to the last confirmation.
    reacts_until: Option<Instant>,
    rounds: u8,
}

impl Lockstep {
    /// Notes a message of a sender that had nothing open.
    pub(super) fn begin_round(&mut self, now: Instant) {
        let is_reaction = self.reacts_until.take().is_some_and(|until| now <= until);
        self.rounds = if is_reaction { self.rounds.saturating_add(1) } else { 0 };
    }

    /// Notes that all messages are confirmed, the last of which was `sent` then.
    pub(super) fn end_round(&mut self, sent: Instant, now: Instant) {
        let silence = now - sent;
        self.reacts_until = (silence >= SILENCE_MIN).then(|| now + silence / 2);
    }

    pub(super) fn is_held_back(&self) -> bool {
        self.rounds >= ROUNDS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sender_that_reacts_to_late_confirmations_is_held_back() {
        let verdicts = [(7000, 500), (7000, 50_000), (900, 100)].map(|(silence_micros, gap_micros)| {
            let (mut lockstep, mut now) = (Lockstep::default(), Instant::now());
            (0..10).find(|_| {
                lockstep.begin_round(now);
                lockstep.end_round(now, now + Duration::from_micros(silence_micros));
                now += Duration::from_micros(silence_micros + gap_micros);
                lockstep.is_held_back()
            })
        });
        assert_eq!(verdicts, [Some(4), None, None]);
    }
}
