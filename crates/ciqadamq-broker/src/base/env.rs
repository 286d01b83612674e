//! What every part works with: rmqtt's context, the settings, and the places that events are reported to.

use std::mem::discriminant;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use ciqadamq_core::{AUDIT, LineBudgets, excerpt};
use ciqadamq_memory_pool::MemoryPool;
use ciqadamq_protocol::{Violation, code};
use futures::FutureExt as _;
use rmqtt::context::ServerContext;
use rmqtt::types::{Id, ListenerConfig, ListenerId, NodeId};
use tracing::warn;

use crate::base::failure::Failure;
use crate::base::limits::faults::Faults;
use crate::base::limits::suspects::Suspects;
use crate::base::mailbox::alarm::Alarm;
use crate::base::mailbox::memory::Memory;
use crate::base::message::Message;
use crate::base::metrics::Metrics;
use crate::base::recorder::Recorder;
use crate::base::send_sync::impl_send_sync;
use crate::base::settings::Settings;
use crate::base::targets::Targets;

/// rmqtt's listener id for plain TCP. Stored sessions contain these ids.
pub(crate) const TCP_LISTENER: ListenerId = 1;
/// rmqtt's listener id for all other transports.
pub(crate) const OTHER_LISTENER: ListenerId = 2;
/// rmqtt's listener id for AMQP.
pub(crate) const AMQP_LISTENER: ListenerId = ciqadamq_core::AMQP_LISTENER;

pub(crate) struct Env {
    scx: ServerContext,
    settings: ArcSwap<Settings>,
    /// This setting and the next never change. They are kept outside the guard, because each delivery reads them a
    /// dozen times.
    listener: ListenerConfig,
    queue_bytes_max: usize,
    metrics: Arc<Metrics>,
    recorder: Recorder,
    faults: Faults,
    suspects: Suspects,
    targets: Targets,
    memory: Memory,
    alarm: Alarm,
    pool: Arc<MemoryPool>,
    log_budget: LineBudgets,
}

impl_send_sync!(
    Env: scx, settings, listener, queue_bytes_max, metrics, recorder, faults, suspects, targets, memory, alarm, pool,
    log_budget
);

impl Env {
    pub(crate) fn new(scx: ServerContext, settings: Settings, metrics: Arc<Metrics>, pool: Arc<MemoryPool>) -> Self {
        let recorder = Recorder::new(scx.node.id());
        Self {
            scx,
            listener: settings.listener.clone(),
            queue_bytes_max: settings.queue_bytes_max,
            settings: ArcSwap::from_pointee(settings),
            memory: Memory::new(metrics.buffered_bytes.clone()),
            alarm: Alarm::default(),
            pool,
            metrics,
            recorder,
            faults: Faults::default(),
            suspects: Suspects::default(),
            targets: Targets::default(),
            log_budget: LineBudgets::default(),
        }
    }

    pub(crate) fn node_name(&self, node: NodeId) -> Option<String> {
        let prefix = format!("{node}@");
        self.settings().node_names.iter().find(|name| name.starts_with(&prefix)).cloned()
    }

    pub(crate) fn scx(&self) -> &ServerContext {
        &self.scx
    }

    /// The current settings. Do not hold them across an await: a thread has only a few guards that are cheap.
    pub(crate) fn settings(&self) -> Guard<Arc<Settings>> {
        self.settings.load()
    }

    pub(crate) fn listener(&self) -> &ListenerConfig {
        &self.listener
    }

    pub(crate) fn queue_bytes_max(&self) -> usize {
        self.queue_bytes_max
    }

    /// Puts new settings in force, and returns the previous ones.
    pub(crate) fn replace_settings(&self, settings: Settings) -> Arc<Settings> {
        self.settings.swap(Arc::new(settings))
    }

    pub(crate) fn metrics(&self) -> &Arc<Metrics> {
        &self.metrics
    }

    pub(crate) fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    pub(crate) fn faults(&self) -> &Faults {
        &self.faults
    }

    pub(crate) fn suspects(&self) -> &Suspects {
        &self.suspects
    }

    pub(crate) fn targets(&self) -> &Targets {
        &self.targets
    }

    pub(crate) fn memory(&self) -> &Memory {
        &self.memory
    }

    pub(crate) fn alarm(&self) -> &Alarm {
        &self.alarm
    }

    pub(crate) fn pool(&self) -> &Arc<MemoryPool> {
        &self.pool
    }

    pub(crate) fn log_budget(&self) -> &LineBudgets {
        &self.log_budget
    }

    pub(crate) fn report_violation(&self, id: &Id, violation: &Violation) {
        self.metrics.violations.inc();
        if let Some(suppressed) = self.log_budget.spend_for(violation.reason) {
            warn!(
                target: AUDIT,
                event = "protocol_violation",
                reason = violation.reason,
                username = id.username_ref(),
                client_id = &*id.client_id,
                address = id.remote_addr.map(tracing::field::display),
                check = limit_of(violation.code),
                suppressed,
                "packet refused"
            );
        }
    }

    pub(crate) fn report_unstored(&self, message: &Message, failure: &Failure) {
        let kind = (discriminant(failure), failure.advice());
        if let Some(suppressed) = self.log_budget.spend_about(kind, &*message.from.client_id) {
            let (client_id, topic) = (&*message.from.client_id, excerpt(&message.publish.topic));
            warn!(client_id, topic, reason = %failure, check = failure.advice(), suppressed, "message could not be stored");
        }
    }
}

/// The configuration key of the limit that a packet with this Reason Code has exceeded.
pub(crate) fn limit_of(code: u8) -> Option<&'static str> {
    match code {
        code::PACKET_TOO_LARGE => Some("mqtt.max_packet_size"),
        code::RECEIVE_MAXIMUM_EXCEEDED => Some("mqtt.max_inflight"),
        code::TOPIC_ALIAS_INVALID => Some("mqtt.max_topic_aliases"),
        _ => None,
    }
}

/// Runs `work`, and returns the default value if it panics, so that a hook cannot end the calling task. The panic is
/// logged.
pub(crate) async fn guarded<T: Default>(work: impl Future<Output = T>) -> T {
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or_default()
}

/// A faster `Box::pin`, for code that runs for every message. It allocates first, so that a large future is built in
/// place and not copied.
#[inline(always)]
pub(crate) fn boxed<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
