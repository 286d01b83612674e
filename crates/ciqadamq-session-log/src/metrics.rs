//! The metrics that show a faulty node.

use std::sync::{Arc, Weak};

use ciqadamq_consensus::leadership::StepDown;
use prometheus::core::Collector;
use prometheus::{IntCounter, IntCounterVec, Opts, PullingGauge, Registry};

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
        let step_downs =
            Opts::new("ciqadamq_sessions_step_downs_total", "Times that this node gave up leading sessions");
        let step_downs = IntCounterVec::new(step_downs, &["reason"])?;
        for reason in StepDown::ALL {
            step_downs.with_label_values(&[label(reason)]);
        }
        Ok(Self {
            divergences: IntCounter::new(
                "ciqadamq_sessions_divergences_total",
                "Times that this node's replica differed from the majority's and was replaced",
            )?,
            mismatches: IntCounter::new(
                "ciqadamq_sessions_identity_mismatches_total",
                "Commands refused because their number named another session on this replica",
            )?,
            damage: IntCounter::new("ciqadamq_sessions_store_damage_total", "Damage found in the session store")?,
            damaged: IntCounter::new(
                "ciqadamq_sessions_damaged_messages_total",
                "Stored messages that this node found damaged or missing",
            )?,
            repaired: IntCounter::new(
                "ciqadamq_sessions_repaired_messages_total",
                "Damaged messages that this node replaced by another node's copy",
            )?,
            unreadable: IntCounter::new(
                "ciqadamq_sessions_unreadable_messages_total",
                "Messages dropped because all their copies were damaged",
            )?,
            received_bytes: IntCounter::new(
                "ciqadamq_sessions_received_bytes_total",
                "Bytes of entries, snapshots and other calls that the session log has received from other nodes",
            )?,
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
    let gauge = |name: &str, help: &str, read: fn(&Group) -> f64| {
        let group: Weak<Group> = Arc::downgrade(group);
        PullingGauge::new(name, help, Box::new(move || group.upgrade().map_or(0.0, |group| read(&group))))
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
        Box::new(gauge("ciqadamq_sessions_cluster_version", "Version of the session log in force", |group| {
            group.replica.version().into()
        })?),
        Box::new(gauge("ciqadamq_sessions_lease_held", "1 while this node may acknowledge messages", |group| {
            f64::from(group.availability() == crate::Availability::Leased)
        })?),
        Box::new(gauge(
            "ciqadamq_sessions_vote_withheld",
            "1 while this node may have forgotten entries and has not caught up",
            |group| f64::from(group.config.is_clustered && group.store().identity().may_have_forgotten),
        )?),
        Box::new(gauge(
            "ciqadamq_sessions_append_delay_seconds",
            "Time that this node currently takes to write or apply an entry",
            |group| group.delay().as_secs_f64(),
        )?),
        Box::new(gauge("ciqadamq_clock_skew_seconds", "This node's wall clock minus the log time", |group| {
            group.clock.skew() as f64 / 1000.0
        })?),
    ];
    collectors.into_iter().try_for_each(|collector| registry.register(collector))
}
