//! Slows down a user whose messages have many recipients. All its connections to this node share one debt.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::{Account, UserKey};
use crate::replica::failure::Failure;

/// The recipients that a message may have at no further cost.
const FREE_WORK: usize = 100;
/// So many further recipients count as one more message against the publish rate.
const WORK_PER_MESSAGE: u32 = 50;
/// A user may be this far ahead of its rate.
const BURST: Duration = Duration::from_millis(100);
/// The most that one message costs, so that a single connection never reaches [`WAIT_MAX`].
const COST_MAX: Duration = Duration::from_secs(5);
/// A message is refused if the user's other connections keep it waiting for longer.
const WAIT_MAX: Duration = Duration::from_secs(10);

const SHARDS: usize = 1024;

/// The debts of all users. A publisher takes a lock only while a user of its own shard has one.
pub(super) struct DebtShards(Box<[Debts]>);

/// When each user has paid for its work. It holds only users who have not.
#[derive(Default)]
struct Debts {
    paid_at: Mutex<HashMap<UserKey, Instant>>,
    /// Spares most messages the lock.
    has_any: AtomicBool,
}

impl Default for DebtShards {
    fn default() -> Self {
        Self((0..SHARDS).map(|_| Debts::default()).collect())
    }
}

impl DebtShards {
    fn of(&self, user: UserKey) -> &Debts {
        &self.0[user.0 as usize % SHARDS]
    }
}

impl Debts {
    fn charge(&self, user: UserKey, cost: Duration, now: Instant) {
        let mut all = self.paid_at.lock();
        let paid_at = all.entry(user).or_insert(now);
        *paid_at = now.max(*paid_at) + cost;
        self.has_any.store(true, Ordering::Relaxed);
    }

    fn paused_until(&self, user: UserKey, now: Instant) -> Option<Instant> {
        let mut all = self.paid_at.lock();
        all.retain(|_, paid_at| *paid_at > now);
        self.has_any.store(!all.is_empty(), Ordering::Relaxed);
        all.get(&user).filter(|paid_at| **paid_at > now + BURST).map(|paid_at| *paid_at - BURST)
    }
}

impl Account {
    /// Charges for a message with so many recipients, queues and exchanges.
    pub(crate) fn charge_work(&self, work: usize) {
        let rate = || self.accounts.options.get().map_or(0, |options| options.messages_per_sec);
        if work > FREE_WORK && rate() > 0 {
            self.accounts.debts.of(self.user).charge(self.user, cost_of(work, rate()), Instant::now());
        }
    }

    /// When the user may publish again, if that is not now.
    pub(crate) fn paused_until(&self) -> Option<Instant> {
        let debts = self.accounts.debts.of(self.user);
        if debts.has_any.load(Ordering::Relaxed) { debts.paused_until(self.user, Instant::now()) } else { None }
    }

    /// Waits until the user may publish again.
    pub(crate) async fn wait_for_turn(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + WAIT_MAX;
        while let Some(turn) = self.paused_until() {
            if turn > deadline {
                return Err(Failure::TooMuchWork);
            }
            sleep_until(turn).await;
        }
        Ok(())
    }
}

fn cost_of(work: usize, messages_per_sec: u32) -> Duration {
    let excess = work.saturating_sub(FREE_WORK) as u64;
    (Duration::from_secs(excess) / WORK_PER_MESSAGE / messages_per_sec).min(COST_MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ciqadamq_core::{Principal, Revision, UserId};

    use super::*;
    use crate::accounts::{AccountOptions, Accounts};

    fn accounts<const N: usize>(messages_per_sec: u32, userids: [&str; N]) -> [Account; N] {
        let accounts = Arc::new(Accounts::default());
        accounts.set_options(AccountOptions { messages_per_sec, ..AccountOptions::default() });
        let principal =
            |userid| Principal::new(userid, UserId::new(userid).unwrap(), "c", 0, Revision(1), false, false);
        userids.map(|userid| accounts.open(&principal(userid)))
    }

    #[test]
    fn wide_messages_go_at_the_rate_of_their_copies() {
        let debts = Debts::default();
        let began = Instant::now();
        let mut now = began;
        for _ in 0..100 {
            debts.charge(UserKey(1), cost_of(FREE_WORK + 2500, 1000), now);
            assert_eq!(debts.paused_until(UserKey(2), now), None);
            now = debts.paused_until(UserKey(1), now).unwrap_or(now);
        }
        assert_eq!(now - began, Duration::from_secs(5) - BURST);
        assert_eq!(debts.paused_until(UserKey(1), now + BURST), None);
        assert!(debts.paid_at.lock().is_empty());
    }

    #[tokio::test]
    async fn the_connections_of_one_user_share_a_debt_and_are_refused_beyond_it() {
        let [phone, tablet, other] = accounts(1, ["eve", "eve", "ann"]);
        other.charge_work(FREE_WORK);
        (0..100).for_each(|_| phone.charge_work(usize::MAX));
        assert!(matches!(tablet.wait_for_turn().await, Err(Failure::TooMuchWork)));
        assert_eq!(other.paused_until(), None);
    }

    #[test]
    fn a_connection_gives_back_its_subscriptions() {
        let [phone, tablet] = accounts(0, ["eve", "eve"]);
        let has_room = |sum| sum <= 100;
        assert!(phone.add_unlogged(60, has_room) && !tablet.add_unlogged(60, has_room));
        tablet.remove_unlogged(60);
        assert!(!tablet.add_unlogged(60, has_room));
        drop(phone);
        assert!(tablet.add_unlogged(100, has_room));
    }
}
