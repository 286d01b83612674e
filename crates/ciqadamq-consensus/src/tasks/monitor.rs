//! Probes the other nodes, and passes their responses and the time to the decisions.

use ciqadamq_core::{NodeId, PeerError};
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use super::Host;
use crate::leadership::{Action, FAILOVER_TICK, Own, Status, TICK};
use crate::runtime::next_tick;

/// The node, the time of the probe, and the result.
type Probed<D> = (NodeId, Instant, Result<Status<D>, PeerError>);

/// The steps of a group's monitoring loop: [`Self::wait`], the group's own checks, and [`Self::review`].
pub struct Monitor<'a, H: Host> {
    host: &'a H,
    /// Each ends within its time limit, which limits their number.
    probes: FuturesUnordered<BoxFuture<'a, Probed<H::Details>>>,
    tick_at: Instant,
    /// The time of an additional review during a failover.
    review_at: Option<Instant>,
    advanced: Instant,
}

impl<'a, H: Host> Monitor<'a, H> {
    /// Creates a monitor. The first [`Self::review`] starts the probes.
    pub fn new(host: &'a H) -> Self {
        let now = Instant::now();
        Self { host, probes: FuturesUnordered::new(), tick_at: now, review_at: None, advanced: now }
    }

    /// Waits for a response, a tick, a request for a review or `other`. Returns whether it was a tick.
    pub async fn wait(&mut self, other: impl Future<Output = ()>) -> bool {
        let mut is_tick = false;
        tokio::select! {
            biased;
            Some((node, asked, result)) = self.probes.next() => {
                self.host.leadership().record(node, asked, Instant::now(), result);
            }
            () = sleep_until(self.tick_at) => {
                is_tick = true;
                self.tick_at = next_tick(TICK);
            }
            () = self.host.signals().review.notified() => {}
            () = other => {}
            Some(()) = OptionFuture::from(self.review_at.map(sleep_until)) => self.review_at = None,
        }
        let earlier = std::mem::replace(&mut self.advanced, Instant::now());
        self.host.leadership().advance(self.advanced - earlier);
        is_tick
    }

    /// Starts what is due: a campaign, a handover, and probes of `nodes`. They are more frequent if `is_urgent`.
    pub fn review(
        &mut self,
        own: &Own<H::Details>,
        nodes: impl IntoIterator<Item = NodeId>,
        is_urgent: bool,
    ) -> Option<Action> {
        let host = self.host;
        let mut leadership = host.leadership();
        let action = leadership.review(own);
        let asked = Instant::now();
        self.review_at = leadership.is_failing_over().then(|| self.review_at.unwrap_or(asked + FAILOVER_TICK));
        let others = nodes.into_iter().filter(|node| *node != own.status.node);
        for node in leadership.due_probes(others, is_urgent, asked) {
            self.probes.push(async move { (node, asked, host.probe(node).await) }.boxed());
        }

        match action {
            Some(Action::Campaign) => host.signals().campaign.notify_one(),
            Some(Action::HandOver) => host.signals().handover.notify_one(),
            Some(Action::ReportPartition) | None => {}
        }
        action
    }
}
