//! Divides a packet with many filters into parts, and paces its searches through the Retained Messages.
//!
//! A filter of ten bytes can make every node visit all Retained Messages. The subscriber's node therefore makes that search
//! first, a step at a time, and charges its user. A search waits for the user's rate only before it begins. The searches of
//! many devices with one login would otherwise advance together, and all end last.
//!
//! The next part is proposed only when the log has finished the last one, so one connection cannot fill an entry or pile up
//! replays.

use std::time::Duration;

use ciqadamq_session_state::{Feature, RetainHandling, SHORT_SEARCH_VISITS, Subscription};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};

use super::{Changes, Subscriptions};
use crate::base::failure::Failure;
use crate::base::mailbox::retained::VISITS_PER_LOCK;
use crate::sessions::session::Session;

/// The most memory of the subscriptions in one part. That is enough for a thousand usual ones.
const PART_BYTES_MAX: u64 = 512 << 10;
/// The most visits of the searches in one part, while the log makes a whole search in one entry.
const PART_VISITS_MAX: usize = 10_000;
/// How often a waiting connection checks whether it should end.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The size of the changes that have been proposed since the last wait for the log.
#[derive(Default)]
pub(super) struct Part {
    bytes: u64,
    visits: usize,
    /// Whether the replays of the earlier parts and packets have ended.
    has_awaited_replays: bool,
}

impl Changes<'_> {
    /// Waits until a subscription may be made. `is_new` says that the session has none with its key.
    pub(super) async fn wait_for_turn(&mut self, subscription: &Subscription, is_new: bool) -> Result<(), Failure> {
        let Subscription { key, options } = subscription;
        let wants_retained = match options.retain_handling {
            _ if key.share.is_some() || !self.parent.retention.logs_retained() => false,
            RetainHandling::Always => true,
            RetainHandling::IfNew => is_new,
            RetainHandling::Never => false,
        };
        let is_replayed_by_log = wants_retained && self.session.is_persistent;
        let is_replayed_at_once = is_replayed_by_log && !self.parent.replica.has(Feature::BudgetedReplays);
        let is_charged = wants_retained && self.session.account.is_some();
        // A filter without a wildcard leads the search straight to its topic.
        let must_search = (is_charged || is_replayed_at_once) && key.filter.contains(['+', '#']);
        let visits = if must_search { self.search(&key.filter).await? } else { 0 };
        self.add_to_part(key.memory_bytes(), if is_replayed_at_once { visits } else { 0 }).await?;
        if is_replayed_by_log && !self.part.has_awaited_replays {
            self.parent.await_replays(self.session).await?;
            self.part.has_awaited_replays = true;
        }
        Ok(())
    }

    /// Counts a change. If the current part has no room for it, this first waits for the commit of that part.
    pub(super) async fn add_to_part(&mut self, bytes: u64, visits: usize) -> Result<(), Failure> {
        let is_full = self.part.bytes + bytes > PART_BYTES_MAX || self.part.visits + visits > PART_VISITS_MAX;
        if is_full {
            self.await_commits().await?;
            self.part = Part::default();
        }
        self.part.bytes += bytes;
        self.part.visits += visits;
        Ok(())
    }

    /// Waits until the proposals so far are applied on this node.
    pub(super) async fn await_commits(&mut self) -> Result<(), Failure> {
        for commit in std::mem::take(&mut self.commits) {
            self.last_committed = Some(commit.done().await?);
        }
        // The log counts these subscriptions now.
        let committed_bytes = std::mem::take(&mut self.uncommitted_bytes);
        self.session.account.as_ref().inspect(|account| account.remove_unlogged(committed_bytes));
        Ok(())
    }

    /// Searches as the subscription will, and charges the user for it. Returns the number of visits.
    async fn search(&self, filter: &str) -> Result<usize, Failure> {
        let replica = &self.parent.replica;
        let now = replica.log.now();
        let mut after = Box::<str>::default();
        let mut visits = 0;
        loop {
            let step = replica.read(|state| state.search_retained(filter, &after, VISITS_PER_LOCK, now, |_| {}));
            visits += step.visits;
            if visits < SHORT_SEARCH_VISITS {
                return Ok(visits);
            }
            let turn = self.session.account.as_ref().and_then(|account| account.charge_search(step.visits));
            if let Some(turn) = turn.filter(|_| after.is_empty()) {
                self.parent.env.metrics().throttled.inc();
                self.pause_until(turn).await?;
            }
            yield_now().await;
            let Some(topic) = step.resume_after else { return Ok(visits) };
            check_connection(self.session)?;
            after = topic;
        }
    }

    async fn pause_until(&self, turn: Instant) -> Result<(), Failure> {
        while Instant::now() < turn {
            check_connection(self.session)?;
            sleep_until(turn.min(Instant::now() + CHECK_EVERY)).await;
        }
        Ok(())
    }
}

impl Subscriptions {
    /// Waits until the log has queued the Retained Messages of a session's subscriptions.
    ///
    /// The wait has no time limit, because the replays of all sessions take turns, and each entry advances them.
    pub(crate) async fn await_replays(&self, session: &Session) -> Result<(), Failure> {
        let replica = &self.replica;
        let have_ended =
            || !session.is_persistent || !replica.read(|state| state.is_replaying_to(session.handle.session));
        while !have_ended() {
            check_connection(session)?;
            if replica.is_cut_off() {
                return Err(Failure::NoQuorum);
            }
            replica.until(CHECK_EVERY, have_ended).await;
        }
        Ok(())
    }
}

/// Fails if the connection has been asked to end. Its task does not notice that while it subscribes.
fn check_connection(session: &Session) -> Result<(), Failure> {
    let is_ending = session.due_close().is_some() || session.mailbox.with(|state| state.has_ended);
    if is_ending { Err(Failure::other("the connection is ending")) } else { Ok(()) }
}
