//! Brings the routing table into line with this node's filters, and removes the routes of nodes that are gone.
//!
//! Each pass compares the whole local replica, so the next pass repairs any lost, repeated or late proposal.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ciqadamq_core::NodeId;
use ciqadamq_os::ticks::sleep_to_tick;
use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::time::{Instant, sleep, timeout};
use tracing::{debug, info};

use super::table::{RouteId, StoredRoute, Table};
use crate::liveness::View;
use crate::member::Member;
use crate::routes::LocalFilters;
use crate::wire::NodeState;

/// The pause between passes grows with the table, to limit the cost of scanning it.
const PAUSE_PER_FILTER: Duration = Duration::from_micros(100);
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(10);
/// Concurrent proposals.
const PROPOSALS_MAX: usize = 64;
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(6);
const REMOVAL_POLL: Duration = Duration::from_millis(10);
/// The passes in a row that must find a node unused before its routes go. One pass may see outdated reports.
const ABANDONED_PASSES: u32 = 3;

pub(crate) struct Reconciler {
    member: Arc<Member>,
    filters: Arc<LocalFilters>,
    table: Arc<Table>,
    node: NodeId,
    boot: u64,
    /// The generations that were in the table at the last pass.
    routed: HashSet<u64>,
    /// The nodes that have routes but are nobody's target, and for how many passes.
    abandoned: BTreeMap<NodeId, u32>,
}

impl Reconciler {
    pub fn new(member: Arc<Member>, filters: Arc<LocalFilters>, table: Arc<Table>) -> Self {
        let (node, boot) = (member.config.node, member.liveness.own().boot);
        Self { member, filters, table, node, boot, routed: HashSet::new(), abandoned: BTreeMap::new() }
    }

    pub async fn run(mut self) {
        loop {
            // This fails only when the runtime shuts down.
            let Ok(((missing, obsolete), this)) = tokio::task::spawn_blocking(|| (self.scan(), self)).await else {
                return;
            };
            self = this;
            let pause = (PAUSE_PER_FILTER * self.table.filters() as u32).clamp(PAUSE_MIN, PAUSE_MAX);
            let added = propose_each(&missing, |filter| self.add(filter)).await;
            for result in [added, self.remove_all(&obsolete).await] {
                if let Err(error) = result {
                    debug!(error = format!("{error:#}"), "could not update the routing table; retrying");
                }
            }
            if pause == PAUSE_MIN { sleep_to_tick(pause) } else { sleep(pause) }.await;
        }
    }

    /// Returns the filters that need a route, and the routes to remove.
    fn scan(&mut self) -> (Vec<Arc<str>>, Vec<StoredRoute>) {
        let mut missing: HashMap<_, _> = self.filters.wanted().into_iter().collect();
        let before = std::mem::take(&mut self.routed);
        let (is_abandoned, mut abandoned) = (abandoned_nodes(&self.member), BTreeMap::new());
        let obsolete = self.table.select(|id| {
            if id.node != self.node {
                let passes = || self.abandoned.get(&id.node).map_or(1, |passes| passes + 1);
                return is_abandoned(id.node) && *abandoned.entry(id.node).or_insert_with(passes) >= ABANDONED_PASSES;
            }
            let is_wanted = id.boot == self.boot && missing.remove(&id.generation).is_some();
            if is_wanted {
                self.routed.insert(id.generation);
            }
            !is_wanted
        });
        self.abandoned = abandoned;
        for (_, filter) in missing.iter().filter(|(generation, _)| before.contains(generation)) {
            self.filters.renew(filter);
        }
        let missing: Vec<_> = missing.into_values().filter(|filter| self.filters.in_use(filter).is_some()).collect();
        self.member.metrics.unrouted.set(missing.len() as i64);
        (missing, obsolete)
    }

    async fn add(&self, filter: &Arc<str>) -> anyhow::Result<()> {
        ensure!(self.member.has_leader(), "no leader");
        if let Some(generation) = self.filters.in_use(filter) {
            let id = RouteId { node: self.node, boot: self.boot, generation };
            timeout(PROPOSAL_TIMEOUT, self.table.add(filter, id)).await.context("no response in time")??;
        }
        self.member.metrics.unrouted.dec();
        Ok(())
    }

    async fn remove(&self, route: &StoredRoute) -> anyhow::Result<()> {
        ensure!(self.member.has_leader(), "no leader");
        ensure!(route.id.node == self.node || abandoned_nodes(&self.member)(route.id.node), "a node is up again");
        self.table.remove(route).await?;
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        while self.table.contains(&route.filter, route.id) {
            ensure!(Instant::now() < deadline, "a removal was not applied in time");
            sleep(REMOVAL_POLL).await;
        }
        if self.is_dead(route) {
            self.member.metrics.routes_removed.inc();
        }
        Ok(())
    }

    /// Whether another process has added the route.
    fn is_dead(&self, route: &StoredRoute) -> bool {
        (route.id.node, route.id.boot) != (self.node, self.boot)
    }

    async fn remove_all(&self, routes: &[StoredRoute]) -> anyhow::Result<()> {
        propose_each(routes, |route| self.remove(route)).await?;
        let count = routes.iter().filter(|route| self.is_dead(route)).count();
        if count > 0 {
            info!(count, reason = "their node is down, has restarted or has left", "routes removed");
        }
        Ok(())
    }
}

/// Starts a proposal as soon as another has ended, and stops at the first error. The plugin holds a proposal back until
/// the next one arrives or its raft ticks, so separate batches would each wait for a tick.
async fn propose_each<'a, T, F: Future<Output = anyhow::Result<()>>>(
    items: &'a [T],
    propose: impl Fn(&'a T) -> F,
) -> anyhow::Result<()> {
    let mut running = FuturesUnordered::new();
    for item in items {
        if running.len() == PROPOSALS_MAX {
            running.try_next().await?;
        }
        running.push(propose(item));
    }
    running.try_collect().await
}

/// Tests whether this node should remove another node's routes. The lowest serving node of the raft does that, once no live node
/// forwards to the other one.
fn abandoned_nodes(member: &Member) -> impl Fn(NodeId) -> bool + use<> {
    let (views, targets) = (member.liveness.views(), member.liveness.targets());
    let is_detached = |node| views[node].state.as_ref().is_some_and(NodeState::is_detached);
    let is_lowest = targets.iter().all(|node| *node > member.config.node || is_detached(node));
    let is_responsible = member.has_leader() && is_lowest;
    let reported = views.values().filter_map(View::alive).flat_map(|state| &state.targets);
    let used: BTreeSet<_> = reported.copied().chain(targets).collect();
    move |node| is_responsible && !used.contains(&node)
}
