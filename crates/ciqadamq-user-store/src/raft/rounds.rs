//! Lets concurrent callers share one read of the leader's index.
//!
//! Each refused login needs such a read. Without sharing, a flood of wrong passwords would become a flood of raft calls.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until};

/// Rounds begin at least this far apart.
const SPACING: Duration = Duration::from_millis(10);

/// `T` is the outcome of a round.
pub(crate) struct Rounds<T> {
    /// The number of the last round that has begun.
    begun: AtomicU64,
    /// Held during a round.
    last: Mutex<Option<Round<T>>>,
}

struct Round<T> {
    number: u64,
    began: Instant,
    outcome: T,
}

impl<T: Clone> Rounds<T> {
    pub(crate) fn new() -> Self {
        Self { begun: AtomicU64::new(0), last: Mutex::new(None) }
    }

    /// Returns the outcome of a round that began after this call. Runs `round` if no other caller has run one.
    pub(crate) async fn join(&self, round: impl Future<Output = T>) -> T {
        let too_early = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if let Some(last) = &*last {
            if last.number > too_early {
                return last.outcome.clone();
            }
            sleep_until(last.began + SPACING).await;
        }
        let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let began = Instant::now();
        let outcome = round.await;
        last.insert(Round { number, began, outcome }).outcome.clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::task::yield_now;

    use super::*;

    #[tokio::test]
    async fn callers_that_arrive_during_a_round_share_the_next_one() {
        let rounds = Rounds::new();
        let count = AtomicU64::new(0);
        let round = async || {
            let number = count.fetch_add(1, Ordering::SeqCst) + 1;
            yield_now().await;
            number
        };
        let outcomes = join_all((0..20).map(|_| rounds.join(round()))).await;
        assert_eq!(outcomes[0], 1);
        assert!(outcomes[1..].iter().all(|outcome| *outcome == 2), "{outcomes:?}");
        assert_eq!(rounds.join(round()).await, 3);
    }
}
