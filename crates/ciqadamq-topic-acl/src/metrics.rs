//! Counters of refusals, and their log lines.

use ciqadamq_core::{AUDIT, LineBudgets, excerpt};
use ciqadamq_metric_table as table;
use prometheus::{IntCounterVec, Registry};
use rmqtt::types::Id;
use tracing::warn;

pub(crate) struct AclMetrics {
    publish: IntCounterVec,
    subscribe: IntCounterVec,
    will: IntCounterVec,
    log: LineBudgets,
}

impl AclMetrics {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            publish: table::ACL_PUBLISH_REFUSED_TOTAL.register(registry)?,
            subscribe: table::ACL_SUBSCRIBE_REFUSED_TOTAL.register(registry)?,
            will: table::ACL_WILL_REFUSED_TOTAL.register(registry)?,
            log: LineBudgets::default(),
        })
    }

    pub(crate) fn publish_refused(&self, id: &Id, topic: &str, reason: &'static str, limit: Option<&str>) {
        self.publish.with_label_values(&[reason]).inc();
        self.line("publish_refused", id, topic, reason, limit);
    }

    pub(crate) fn subscribe_refused(&self, id: &Id, filter: &str, reason: &'static str, limit: Option<&str>) {
        self.subscribe.with_label_values(&[reason]).inc();
        self.line("subscribe_refused", id, filter, reason, limit);
    }

    pub(crate) fn will_refused(&self, id: &Id, topic: &str, reason: &'static str, limit: Option<&str>) {
        self.will.with_label_values(&[reason]).inc();
        self.line("will_refused", id, topic, reason, limit);
    }

    /// `limit` is the configuration key of the limit that has caused the refusal.
    fn line(&self, event: &'static str, id: &Id, topic: &str, reason: &'static str, limit: Option<&str>) {
        if let Some(suppressed) = self.log.spend_for((event, reason)) {
            warn!(
                target: AUDIT,
                event,
                reason,
                username = id.username_ref(),
                // Logged as a string so that it is escaped. A client id may contain line breaks and terminal codes.
                client_id = &*id.client_id,
                address = id.remote_addr.map(tracing::field::display),
                topic = excerpt(topic),
                check = limit,
                suppressed,
                "refused"
            );
        }
    }
}
