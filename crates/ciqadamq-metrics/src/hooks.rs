//! The hooks that count dropped and unrouted messages.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_metric_table as table;
use prometheus::{IntCounter, IntCounterVec, Registry};
use rmqtt::hook::{Handler, HookResult, Parameter, Priority, Register, ReturnType, Type};
use rmqtt::types::Reason;

/// First in the chain, so that a message is counted even if another plugin ends the chain.
pub const PRIORITY: Priority = Priority::MAX;

pub(crate) struct Counters {
    pub(crate) dropped: IntCounterVec,
    unrouted: IntCounter,
}

impl Counters {
    pub(crate) fn new(registry: &Registry) -> prometheus::Result<Self> {
        let counters = Self {
            dropped: table::MESSAGES_DROPPED_TOTAL.register(registry)?,
            unrouted: table::MESSAGES_WITHOUT_SUBSCRIBER_TOTAL.register(registry)?,
        };
        // Prometheus computes no increase for the first sample of a series, so each must start at 0.
        for reason in ["queue_full", "expired", "inflight_full", "refused", "session_expired", "session_ended", "other"]
        {
            counters.dropped.with_label_values(&[reason]);
        }
        Ok(counters)
    }
}

pub(crate) async fn add(register: &dyn Register, counters: &Arc<Counters>) {
    use Type::*;
    for hook in [MessageDropped, MessageNonsubscribed] {
        register.add_priority(hook, PRIORITY, Box::new(Hooks(counters.clone()))).await;
    }
}

struct Hooks(Arc<Counters>);

#[async_trait]
impl Handler for Hooks {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        match param {
            Parameter::MessageNonsubscribed(_) => self.0.unrouted.inc(),
            Parameter::MessageDropped(_, _, _, reason) => {
                self.0.dropped.with_label_values(&[reason_name(reason)]).inc();
            }
            _ => {}
        }
        (true, acc)
    }
}

/// Maps a reason to one of a few label values. rmqtt's reasons can contain arbitrary text.
fn reason_name(reason: &Reason) -> &'static str {
    match reason {
        Reason::MessageQueueFull => "queue_full",
        Reason::MessageExpiration => "expired",
        Reason::InflightWindowFull => "inflight_full",
        Reason::PublishResult(_) => "refused",
        Reason::SessionExpiration => "session_expired",
        Reason::ConnectKicked(_) => "session_ended",
        Reason::Reasons(reasons) => reasons.first().map_or("session_ended", reason_name),
        Reason::ConnectDisconnect(_)
        | Reason::ConnectRemoteClose
        | Reason::ConnectKeepaliveTimeout
        | Reason::ConnectReadWriteTimeout
        | Reason::ConnectReadWriteError => "session_ended",
        _ => "other",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_map_to_a_fixed_set_of_labels() {
        assert_eq!(reason_name(&Reason::MessageQueueFull), "queue_full");
        assert_eq!(reason_name(&Reason::Reasons(vec![Reason::ConnectRemoteClose])), "session_ended");
        assert_eq!(reason_name(&Reason::from_static("whatever the engine says")), "other");
    }
}
