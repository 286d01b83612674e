//! Recognises a sender that waits for its confirmations before it sends more.
//!
//! Such a sender would get only one round of messages through for each pause. For example, a backend that awaits each
//! PUBACK would send one message in every 6 ms or so, however fast the disk is.
//!
//! The sender shows a rhythm: it is silent during a pause, and sends again soon after its confirmation. After four such
//! rounds it gets an *exemption*, and the batches with its messages skip their pause for a second.
//!
//! A sender on a timer can have the same rhythm by chance, but does not become faster without the pauses. The exemption
//! therefore ends early if the rounds stay as slow as before.

use std::time::Duration;

use tokio::time::Instant;

/// A sender that was silent for less than this before its confirmation cannot have waited for a pause.
const SILENCE_MIN: Duration = Duration::from_millis(2);
/// A distant or busy sender may take this long to react, which is about one pause.
const REACTION_MAX: Duration = Duration::from_millis(6);
/// An exemption begins after this many held-back rounds in a row, and ends early after as many slow ones.
const ROUNDS_MIN: u32 = 4;
/// The length of an exemption. The pauses then resume, and show whether they still hold the sender back.
const EXEMPT_FOR: Duration = Duration::from_secs(1);

/// The rhythm of one sender. A *round* lasts while it has unconfirmed messages.
#[derive(Default)]
pub struct Lockstep {
    /// Whether the sender's socket lacks `TCP_NODELAY`. Such a sender is exempt only if it sends single messages.
    /// Without a pause, a round of several messages takes two commits. Nagle's algorithm would then hold the second
    /// confirmation back for 40 ms, until TCP has acknowledged the first.
    pub has_nagle: bool,
    round: Option<Round>,
    sent_since_confirmation: u32,
    /// This is boxed, because few connections ever need it.
    evidence: Option<Box<Evidence>>,
}

struct Round {
    began: Instant,
    last_sent: Instant,
    confirmed: Option<Instant>,
    messages: u32,
}

/// What the earlier rounds have shown about a sender that a pause has held back at least once.
#[derive(Default)]
struct Evidence {
    held_back: Streak,
    exemption: Option<Exemption>,
    /// Set when an exemption has not made the sender faster. Until this time, the sender does not get the allowance of
    /// [`REACTION_MAX`], and must react within half of its silence.
    doubted_until: Option<Instant>,
}

/// Consecutive rounds, each with the gap that has followed it.
#[derive(Default)]
struct Streak {
    rounds: u32,
    messages: u32,
    time: Duration,
}

struct Exemption {
    until: Instant,
    /// The pause is skipped once the sender has sent this many messages since its last confirmation, which is half of
    /// its usual round. Before that, the sender can still go on without a confirmation.
    urgent_from: u32,
    /// A round is slow if it takes this long for each message, which is nearly as long as with pauses.
    slow_from: Duration,
    slow_rounds: u32,
}

impl Lockstep {
    /// Notes a message. Returns whether its batch must not pause.
    pub fn sent(&mut self, now: Instant) -> bool {
        if let Some(round) = self.round.take_if(|round| round.confirmed.is_some()) {
            self.judge(&round, now);
        }
        let round = self.round.get_or_insert(Round { began: now, last_sent: now, confirmed: None, messages: 0 });
        round.last_sent = now;
        round.messages = round.messages.saturating_add(1);
        self.sent_since_confirmation = self.sent_since_confirmation.saturating_add(1);
        let exemption = self.evidence.as_ref().and_then(|evidence| evidence.exemption.as_ref());
        exemption.is_some_and(|exempt| now < exempt.until && self.sent_since_confirmation >= exempt.urgent_from)
    }

    /// Notes a confirmation that leaves other messages unconfirmed.
    pub fn confirmed_some(&mut self) {
        self.sent_since_confirmation = 0;
    }

    /// Notes that all messages are confirmed.
    pub fn confirmed_all(&mut self, now: Instant) {
        self.confirmed_some();
        if let Some(round) = &mut self.round {
            round.confirmed.get_or_insert(now);
        }
    }

    /// Judges a round when the next one begins.
    fn judge(&mut self, round: &Round, now: Instant) {
        let Some(confirmed) = round.confirmed else { return };
        let sending = round.last_sent - round.began;
        let silence = confirmed - round.last_sent;
        let doubted_until = self.evidence.as_ref().and_then(|evidence| evidence.doubted_until);
        let allowance = if doubted_until.is_some_and(|until| now < until) { Duration::ZERO } else { REACTION_MAX };
        let has_reacted = now - confirmed <= allowance.max(silence / 2);
        // A sender at its own pace goes on during the pause, so it sends for longer than it is silent.
        let has_waited = silence >= SILENCE_MIN.max(sending);
        let is_held_back = has_waited && has_reacted && (!self.has_nagle || sending.is_zero());
        if is_held_back || self.evidence.is_some() {
            self.evidence.get_or_insert_default().note(round, now, is_held_back);
        }
    }
}

impl Evidence {
    fn note(&mut self, round: &Round, now: Instant, is_held_back: bool) {
        let time = now - round.began;
        if let Some(exemption) = self.exemption.as_mut().filter(|exemption| round.began < exemption.until) {
            let is_slow = time / round.messages >= exemption.slow_from;
            exemption.slow_rounds = if is_slow { exemption.slow_rounds + 1 } else { 0 };
            if exemption.slow_rounds == ROUNDS_MIN {
                self.doubted_until = Some(exemption.until);
                self.exemption = None;
            }
        } else if is_held_back {
            self.held_back.rounds += 1;
            self.held_back.messages = self.held_back.messages.saturating_add(round.messages);
            self.held_back.time += time;
            if self.held_back.rounds == ROUNDS_MIN {
                self.exemption = Some(Exemption::after(&std::mem::take(&mut self.held_back), now));
            }
        } else {
            self.held_back = Streak::default();
        }
    }
}

impl Exemption {
    fn after(held_back: &Streak, now: Instant) -> Self {
        Self {
            until: now + EXEMPT_FOR,
            urgent_from: held_back.messages / held_back.rounds / 2,
            slow_from: held_back.time / held_back.messages * 9 / 10,
            slow_rounds: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first urgent round of a sender with these microseconds.
    fn first_held_back(micros: [u64; 3], has_nagle: bool) -> Option<u8> {
        let [sending, silence, gap] = micros.map(Duration::from_micros);
        let mut lockstep = Lockstep { has_nagle, ..Lockstep::default() };
        let mut now = Instant::now();
        (0..10).find(|_| {
            lockstep.sent(now);
            let is_urgent = lockstep.sent(now + sending);
            lockstep.confirmed_all(now + sending + silence);
            now += sending + silence + gap;
            is_urgent
        })
    }

    #[test]
    fn only_a_sender_that_reacts_to_late_confirmations_is_held_back() {
        let rounds = [[200, 7000, 500], [0, 7000, 50_000], [0, 900, 100], [0, 1900, 100], [8000, 3500, 500]];
        assert_eq!(rounds.map(|micros| first_held_back(micros, false)), [Some(4), None, None, None, None]);
    }

    #[test]
    fn without_nodelay_only_single_messages_are_held_back() {
        assert_eq!([0, 200].map(|sending| first_held_back([sending, 7000, 500], true)), [Some(4), None]);
    }
}
