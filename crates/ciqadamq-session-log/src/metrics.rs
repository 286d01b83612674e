//! The metrics that show a faulty node.

use std::sync::{Arc, Weak};

use ciqadamq_consensus::leadership::StepDown;
use ciqadamq_metric_table::{self as table, Metric};
use prometheus::core::Collector;
use prometheus::{IntCounter, IntCounterVec, PullingGauge, Registry};

use crate::group::Group;

pub(crate) struct Counters {
    pub(crate) divergences: IntCounter,
    pub(crate) mismatches: IntCounter,
    pub(crate) damage: IntCounter,
    pub(crate) damaged: IntCounter,
    pub(crate) repaired: IntCounter,
    pub(crate) unreadable: IntCounter,
    pub(crate) received_bytes: IntCounter,
    step_downs: IntCounterVec,
}

impl Counters {
    pub(crate) fn new() -> prometheus::Result<Self> {
        let step_downs = table::SESSIONS_STEP_DOWNS_TOTAL.create()?;
        for reason in StepDown::ALL {
            step_downs.with_label_values(&[label(reason)]);
        }
        Ok(Self {
            divergences: table::SESSIONS_DIVERGENCES_TOTAL.create()?,
            mismatches: table::SESSIONS_IDENTITY_MISMATCHES_TOTAL.create()?,
            damage: table::SESSIONS_STORE_DAMAGE_TOTAL.create()?,
            damaged: table::SESSIONS_DAMAGED_MESSAGES_TOTAL.create()?,
            repaired: table::SESSIONS_REPAIRED_MESSAGES_TOTAL.create()?,
            unreadable: table::SESSIONS_UNREADABLE_MESSAGES_TOTAL.create()?,
            received_bytes: table::SESSIONS_RECEIVED_BYTES_TOTAL.create()?,
            step_downs,
        })
    }

    pub(crate) fn step_downs(&self, reason: StepDown) -> IntCounter {
        self.step_downs.with_label_values(&[label(reason)])
    }
}

fn label(reason: StepDown) -> &'static str {
    match reason {
        StepDown::Stopping => "stopping",
        StepDown::NotServing => "not_serving",
        StepDown::Store => "store",
        StepDown::SlowDisk => "slow_disk",
        StepDown::Stalled => "stalled",
        StepDown::Links => "links",
    }
}

pub(crate) fn register(group: &Arc<Group>, registry: &Registry) -> prometheus::Result<()> {
    let gauge = |metric: Metric<PullingGauge>, read: fn(&Group) -> f64| {
        let group: Weak<Group> = Arc::downgrade(group);
        metric.pulling(move || group.upgrade().map_or(0.0, |group| read(&group)))
    };
    let counters = &group.counters;
    let collectors: [Box<dyn Collector>; _] = [
        Box::new(counters.divergences.clone()),
        Box::new(counters.mismatches.clone()),
        Box::new(counters.damage.clone()),
        Box::new(counters.damaged.clone()),
        Box::new(counters.repaired.clone()),
        Box::new(counters.unreadable.clone()),
        Box::new(counters.received_bytes.clone()),
        Box::new(counters.step_downs.clone()),
        Box::new(gauge(table::SESSIONS_CLUSTER_VERSION, |group| group.replica.version().into())?),
        Box::new(gauge(table::SESSIONS_LEASE_HELD, |group| {
            f64::from(group.availability() == crate::Availability::Leased)
        })?),
        Box::new(gauge(table::SESSIONS_VOTE_WITHHELD, |group| {
            f64::from(group.config.is_clustered && group.store().identity().may_have_forgotten)
        })?),
        Box::new(gauge(table::SESSIONS_APPEND_DELAY_SECONDS, |group| group.delay().as_secs_f64())?),
        Box::new(gauge(table::CLOCK_SKEW_SECONDS, |group| group.clock.skew() as f64 / 1000.0)?),
    ];
    collectors.into_iter().try_for_each(|collector| registry.register(collector))
}
