//! The metrics of divergence, recovery and handovers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ciqadamq_metric_table as table;
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge};

use super::node::Node;

/// Why a leader resigns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Cause {
    Stopping,
    SlowDisk,
    FullDisk,
    /// It has no two-way link with a quorum.
    NoQuorum,
    /// Another member has links with more voters.
    PartialPartition,
}

impl Cause {
    const ALL: [Self; 5] = [Self::Stopping, Self::SlowDisk, Self::FullDisk, Self::NoQuorum, Self::PartialPartition];

    /// The label in metrics and logs.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Stopping => "stopping",
            Self::SlowDisk => "slow_disk",
            Self::FullDisk => "full_disk",
            Self::NoQuorum => "no_quorum",
            Self::PartialPartition => "partial_partition",
        }
    }
}

/// What has happened since the process started.
#[derive(Default)]
pub(crate) struct Events {
    pub(crate) divergences: AtomicU64,
    pub(crate) rewound_followers: AtomicU64,
    pub(crate) resignations: Mutex<BTreeMap<Cause, u64>>,
    /// The members whose users differ from this node's now.
    pub(crate) differing_peers: AtomicU64,
}

/// Reads the node at each scrape.
pub(crate) struct FaultMetrics {
    node: Arc<Node>,
    divergences: IntCounter,
    rewound_followers: IntCounter,
    resignations: IntCounterVec,
    differing_peers: IntGauge,
    abstains: IntGauge,
    disk_delay: Gauge,
    /// Two scrapes at once would count an event twice.
    scraping: Mutex<()>,
}

impl FaultMetrics {
    pub(crate) fn new(node: Arc<Node>) -> prometheus::Result<Self> {
        Ok(Self {
            node,
            divergences: table::USERS_DIVERGENCES_TOTAL.create()?,
            rewound_followers: table::USERS_REWOUND_FOLLOWERS_TOTAL.create()?,
            resignations: table::USERS_RESIGNATIONS_TOTAL.create()?,
            differing_peers: table::USERS_DIFFERING_PEERS.create()?,
            abstains: table::USERS_ABSTAINS.create()?,
            disk_delay: table::USERS_DISK_DELAY_SECONDS.create()?,
            scraping: Mutex::default(),
        })
    }

    fn all(&self) -> [&dyn Collector; 6] {
        [
            &self.divergences,
            &self.rewound_followers,
            &self.resignations,
            &self.differing_peers,
            &self.abstains,
            &self.disk_delay,
        ]
    }
}

impl Collector for FaultMetrics {
    fn desc(&self) -> Vec<&Desc> {
        self.all().into_iter().flat_map(Collector::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _scraping = self.scraping.lock();
        let events = &self.node.events;
        let follow = |counter: &IntCounter, count: u64| counter.inc_by(count.saturating_sub(counter.get()));
        follow(&self.divergences, events.divergences.load(Ordering::Relaxed));
        follow(&self.rewound_followers, events.rewound_followers.load(Ordering::Relaxed));
        for cause in Cause::ALL {
            let count = events.resignations.lock().get(&cause).copied().unwrap_or(0);
            follow(&self.resignations.with_label_values(&[cause.as_str()]), count);
        }
        self.differing_peers.set(events.differing_peers.load(Ordering::Relaxed) as i64);
        self.abstains.set(i64::from(self.node.standing.marks().abstains));
        self.disk_delay.set(self.node.progress.disk.delay().as_secs_f64());
        self.all().into_iter().flat_map(Collector::collect).collect()
    }
}
