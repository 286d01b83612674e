//! Recognises a sender that waits for its confirmations before it sends more. No I/O and no clock.
//!
//! The log pauses before a commit while other traffic makes that worthwhile. Such a sender would get one round of messages
//! through for each pause. It is silent during a pause, and sends again right after it.

use std::time::Duration;

use tokio::time::Instant;

/// A shorter silence before the last confirmation has included no pause.
const SILENCE_MIN: Duration = Duration::from_millis(3);
/// A sender at its own pace rarely looks like that so many times in a row.
const ROUNDS_MIN: u8 = 4;

#[derive(Default)]
pub(crate) struct Lockstep {
    round_began: Option<Instant>,
    /// A message until this time is a reaction to the last confirmation.
    reacts_until: Option<Instant>,
    rounds: u8,
    /// Whether the sender's socket lacks `TCP_NODELAY`. A pause then helps a round of several messages: in two commits, its
    /// second confirmation would wait 40 ms for the TCP acknowledgement of the first.
    pub(crate) has_nagle: bool,
}

impl Lockstep {
    /// Notes a message of a sender that had nothing open.
    pub(super) fn begin_round(&mut self, now: Instant) {
        self.round_began = Some(now);
        let is_reaction = self.reacts_until.take().is_some_and(|until| now <= until);
        self.rounds = if is_reaction { self.rounds.saturating_add(1) } else { 0 };
    }

    /// Notes that all messages are confirmed, the last of which was `sent` then.
    pub(super) fn end_round(&mut self, sent: Instant, now: Instant) {
        let silence = now - sent;
        // A sender at its own pace goes on during the pause, so it sends for longer than it is silent.
        let sending = self.round_began.map_or(Duration::ZERO, |began| sent - began);
        let gains = !self.has_nagle || sending.is_zero();
        self.reacts_until = (gains && silence >= SILENCE_MIN.max(sending)).then(|| now + silence / 2);
    }

    pub(super) fn is_held_back(&self) -> bool {
        self.rounds >= ROUNDS_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The round from which a sender with these microseconds counts as held back.
    fn first_held_back(micros: [u64; 3], has_nagle: bool) -> Option<u8> {
        let [sending, silence, gap] = micros.map(Duration::from_micros);
        let (mut lockstep, mut now) = (Lockstep { has_nagle, ..Lockstep::default() }, Instant::now());
        (0..10).find(|_| {
            lockstep.begin_round(now);
            lockstep.end_round(now + sending, now + sending + silence);
            now += sending + silence + gap;
            lockstep.is_held_back()
        })
    }

    #[test]
    fn only_a_sender_that_reacts_to_late_confirmations_is_held_back() {
        let rounds = [[200, 7000, 500], [0, 7000, 50_000], [0, 900, 100], [0, 2100, 100], [8000, 3500, 500]];
        assert_eq!(rounds.map(|micros| first_held_back(micros, false)), [Some(4), None, None, None, None]);
    }

    #[test]
    fn without_nodelay_only_single_messages_are_held_back() {
        assert_eq!([0, 200].map(|sending| first_held_back([sending, 7000, 500], true)), [Some(4), None]);
    }
}
