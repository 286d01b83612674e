//! Whether to ask a node for standing connections.

use std::time::Duration;

use tokio::time::Instant;

/// How long a node's offers are ignored after a failed upgrade.
const PAUSE: Duration = Duration::from_secs(10);

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Offer {
    #[default]
    Unknown,
    Made,
    Failed {
        at: Instant,
    },
}

impl Offer {
    /// Notes an offer in a response.
    pub(crate) fn note(&mut self, now: Instant) {
        let is_paused = matches!(*self, Self::Failed { at } if now < at + PAUSE);
        if !is_paused {
            *self = Self::Made;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_failed_upgrade_only_an_offer_after_the_pause_counts() {
        let now = Instant::now();
        let mut offer = Offer::Failed { at: now };
        offer.note(now + PAUSE / 2);
        assert_ne!(offer, Offer::Made);
        offer.note(now + PAUSE);
        assert_eq!(offer, Offer::Made);
    }
}
