//! Slows down a user whose messages have many recipients, or whose filters pass many Retained Messages.
//!
//! Each such message costs time, which is added to a debt that all the user's connections to this node share. While the
//! user has a debt, each further such message waits for its turn behind those of the user's other connections. Messages
//! with few recipients do not wait. No message is refused.

use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{Account, UserKey};

/// The recipients that a message may have at no further cost.
const FREE_WORK: usize = 100;
/// This many recipients beyond [`FREE_WORK`] count as one more message against the publish rate.
const WORK_PER_MESSAGE: u32 = 50;
/// A user may be this far ahead of its rate.
const BURST: Duration = Duration::from_millis(100);
/// The most that one message costs.
const COST_MAX: Duration = Duration::from_secs(5);

/// A search through this many Retained Messages counts as one message against the publish rate.
const VISITS_PER_MESSAGE: u32 = 500;
/// A user's searches may be this far ahead of its rate, so that an app's first subscriptions do not wait.
const SEARCH_BURST: Duration = Duration::from_secs(2);

const SHARDS: usize = 1024;

/// The debts of all users. A publisher takes a lock only while a user in its shard has a debt.
pub(super) struct DebtShards(Box<[Debts]>);

/// The time at which each user's debt will be paid off. Entries in the past are removed by [`Self::forget_paid`].
#[derive(Default)]
struct Debts {
    paid_at: Mutex<HashMap<UserKey, Instant>>,
    /// Whether `paid_at` has entries. Most messages read only this flag, and take no lock.
    has_any: AtomicBool,
}

/// One connection's part in its user's debt. Only that connection's task uses it.
#[derive(Default)]
pub(super) struct Payments {
    /// The estimated cost that was charged when the current message took its turn.
    prepaid_micros: AtomicU32,
    /// Whether the last message cost more than its estimate. The next message then takes a turn, whatever it costs.
    owes_turn: AtomicBool,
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
    /// Adds `cost` to the user's debt. Returns when the user may begin this work, or `None` if it may begin now.
    fn charge(&self, user: UserKey, cost: Duration, now: Instant, burst: Duration) -> Option<Instant> {
        let mut all = self.paid_at.lock();
        let paid_at = all.entry(user).or_insert(now);
        let turn = (*paid_at > now + burst).then(|| *paid_at - burst);
        *paid_at = now.max(*paid_at) + cost;
        self.has_any.store(true, Ordering::Relaxed);
        turn
    }

    fn refund(&self, user: UserKey, cost: Duration) {
        if let Some(paid_at) = self.paid_at.lock().get_mut(&user) {
            *paid_at = paid_at.checked_sub(cost).unwrap_or(*paid_at);
        }
    }

    fn is_behind(&self, user: UserKey, now: Instant) -> bool {
        self.forget_paid(now);
        self.paid_at.lock().get(&user).is_some_and(|paid_at| *paid_at > now + BURST)
    }

    fn forget_paid(&self, now: Instant) {
        let mut all = self.paid_at.lock();
        all.retain(|_, paid_at| *paid_at > now);
        self.has_any.store(!all.is_empty(), Ordering::Relaxed);
    }
}

impl Account {
    /// Returns when the connection's next message may be published, or `None` for now. Call it once for each message.
    ///
    /// `work` estimates the message's recipients, and is called only while the user has a debt.
    pub(crate) fn take_turn(&self, work: impl FnOnce() -> usize) -> Option<Instant> {
        let debts = self.debts();
        if !debts.has_any.load(Ordering::Relaxed) {
            return None;
        }
        // An earlier message may have been refused after its turn.
        self.cancel_turn();
        let owes_turn = self.payments.owes_turn.swap(false, Ordering::Relaxed);
        if !debts.is_behind(self.user, Instant::now()) {
            return None;
        }
        let cost = self.cost_of(work());
        if cost.is_zero() && !owes_turn {
            return None;
        }
        self.payments.prepaid_micros.store(cost.as_micros() as u32, Ordering::Relaxed);
        debts.charge(self.user, cost, Instant::now(), BURST)
    }

    /// Charges for a message that reached `work` recipients, queues and exchanges, less what [`Self::take_turn`]
    /// charged.
    pub(crate) fn charge_work(&self, work: usize) {
        let unpaid = self.cost_of(work).saturating_sub(self.take_prepaid());
        self.payments.owes_turn.store(!unpaid.is_zero(), Ordering::Relaxed);
        if !unpaid.is_zero() {
            self.debts().charge(self.user, unpaid, Instant::now(), BURST);
        }
    }

    /// Charges for one step of a search through the Retained Messages. Returns when a new search may begin, or `None` for
    /// now.
    pub(crate) fn charge_search(&self, visits: usize) -> Option<Instant> {
        self.charge_search_at(visits, Instant::now())
    }

    fn charge_search_at(&self, visits: usize, now: Instant) -> Option<Instant> {
        let cost = (Duration::from_secs(visits as u64) / VISITS_PER_MESSAGE).checked_div(self.messages_per_sec)?;
        let debts = self.debts();
        // Users who subscribe and never publish would otherwise stay in the table.
        debts.forget_paid(now);
        debts.charge(self.user, cost.min(COST_MAX), now, SEARCH_BURST)
    }

    /// Refunds the cost of a message that took a turn and was not published.
    pub(super) fn cancel_turn(&self) {
        let prepaid = self.take_prepaid();
        if !prepaid.is_zero() {
            self.debts().refund(self.user, prepaid);
        }
    }

    fn take_prepaid(&self) -> Duration {
        let micros = self.payments.prepaid_micros.load(Ordering::Relaxed);
        self.payments.prepaid_micros.store(0, Ordering::Relaxed);
        Duration::from_micros(micros.into())
    }

    fn cost_of(&self, work: usize) -> Duration {
        let rate = self.messages_per_sec;
        if work > FREE_WORK && rate > 0 { cost_of(work, rate) } else { Duration::ZERO }
    }

    fn debts(&self) -> &Debts {
        self.accounts.debts.of(self.user)
    }
}

/// The time that a message with `work` recipients costs, rounded down to microseconds.
fn cost_of(work: usize, messages_per_sec: u32) -> Duration {
    let excess = work.saturating_sub(FREE_WORK) as u64;
    let cost = (Duration::from_secs(excess) / WORK_PER_MESSAGE / messages_per_sec).min(COST_MAX);
    Duration::from_micros(cost.as_micros() as u64)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use ciqadamq_core::{Principal, Revision, UserId};

    use super::*;
    use crate::sessions::accounts::Accounts;

    fn accounts<const N: usize>(messages_per_sec: u32, userids: [&str; N]) -> [Account; N] {
        let accounts = Arc::new(Accounts::default());
        let principal =
            |userid| Principal::new(userid, UserId::new(userid).unwrap(), "c", 0, Revision(1), false, false);
        userids.map(|userid| accounts.open(&principal(userid), messages_per_sec))
    }

    #[test]
    fn messages_with_many_recipients_are_paced_by_their_number_of_copies() {
        let debts = Debts::default();
        let began = Instant::now();
        let mut now = began;
        for _ in 0..=100 {
            now = debts.charge(UserKey(1), cost_of(FREE_WORK + 2500, 1000), now, BURST).unwrap_or(now);
            assert!(!debts.is_behind(UserKey(2), now));
        }
        assert_eq!(now - began, Duration::from_secs(5) - BURST);
        assert!(!debts.is_behind(UserKey(1), now + 2 * BURST));
        assert!(debts.paid_at.lock().is_empty());
    }

    #[test]
    fn only_a_users_messages_with_many_recipients_take_turns() {
        let [first, second, third, sensor, other] = accounts(1, ["eve", "eve", "eve", "eve", "ann"]);
        let wide = || usize::MAX;
        (0..100).for_each(|_| first.charge_work(wide()));
        let turn = second.take_turn(wide).unwrap();
        assert_eq!(third.take_turn(wide), Some(turn + COST_MAX));
        assert_eq!((sensor.take_turn(|| FREE_WORK), other.take_turn(wide)), (None, None));

        second.charge_work(wide());
        drop(third);
        // The last message of `first` cost more than its estimate, so its next message takes a turn although it is
        // free.
        assert_eq!(first.take_turn(|| 0), Some(turn + COST_MAX));
    }

    #[test]
    fn the_searches_of_a_users_connections_share_its_rate_after_a_burst() {
        let [phone, tablet, other] = accounts(1000, ["eve", "eve", "ann"]);
        let began = Instant::now();
        let mut now = began;
        for step in 0..=5000 {
            let turn = [&phone, &tablet][step % 2].charge_search_at(1000, now);
            assert_eq!(turn.is_some(), step > 1000, "step {step}");
            now = turn.unwrap_or(now);
        }
        assert_eq!(now - began, Duration::from_secs(10) - SEARCH_BURST);
        assert_eq!(other.charge_search_at(1000, now), None);

        let [unlimited] = accounts(0, ["eve"]);
        assert!((0..10).all(|_| unlimited.charge_search_at(1 << 30, now).is_none()));
    }

    #[test]
    fn a_connection_releases_only_its_own_subscription_bytes() {
        let [phone, tablet] = accounts(0, ["eve", "eve"]);
        let has_room = |sum| sum <= 100;
        assert!(phone.add_unlogged(60, has_room) && !tablet.add_unlogged(60, has_room));
        tablet.remove_unlogged(60);
        assert!(!tablet.add_unlogged(60, has_room));
        drop(phone);
        assert!(tablet.add_unlogged(100, has_room));
    }
}
