//! The plugin on a stock rmqtt server, whose offline queues it sweeps.

use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use prometheus::{IntCounter, Registry};
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::hook::{Handler, HookResult, Parameter, Register, ReturnType, Type};
use tracing::debug;

use crate::PRIORITY;
use crate::plugin::{StockQueues, register_with};
use crate::sweep::Offline;

/// Longest time between two sweeps; with a short cap they come more often.
const SWEEP_EVERY_MAX: Duration = Duration::from_secs(30);

/// Registers and starts the plugin. `cap_secs` is `mqtt.message_expiry_secs`.
pub async fn register(scx: &ServerContext, cap_secs: NonZeroU32, registry: &Registry) -> Result<()> {
    let expired = IntCounter::new(
        "ciqadamq_expired_offline_messages_total",
        "Messages freed from the queues of offline sessions because they had expired",
    )?;
    registry.register(Box::new(expired.clone()))?;
    let offline = Arc::new(Offline::new(Duration::from_secs(cap_secs.get().into()), expired));
    let every = (Duration::from_secs(cap_secs.get().into()) / 4).min(SWEEP_EVERY_MAX);
    register_with(scx, cap_secs, Some(Arc::new(Sweeper { offline, every }))).await
}

struct Sweeper {
    offline: Arc<Offline>,
    every: Duration,
}

#[async_trait]
impl StockQueues for Sweeper {
    async fn add_hooks(&self, register: &dyn Register) {
        for hook in [Type::OfflineMessage, Type::ClientDisconnected, Type::ClientConnected, Type::SessionTerminated] {
            register.add_priority(hook, PRIORITY, Box::new(Hooks { offline: self.offline.clone() })).await;
        }
    }

    fn start(&self) {
        let offline = self.offline.clone();
        let every = self.every;
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(every).await;
                let swept = offline.sweep();
                if swept > 0 {
                    debug!(swept, "expired messages freed");
                }
            }
        });
    }
}

struct Hooks {
    offline: Arc<Offline>,
}

#[async_trait]
impl Handler for Hooks {
    async fn hook(&self, param: &Parameter, acc: Option<HookResult>) -> ReturnType {
        match param {
            // This hook runs in the session's task before the message is pushed, so no other task uses the queue.
            Parameter::OfflineMessage(session, _, _) => {
                self.offline.arrived(session);
                (true, acc)
            }
            Parameter::ClientDisconnected(session, _) => {
                self.offline.went(session);
                (true, acc)
            }
            Parameter::ClientConnected(session) | Parameter::SessionTerminated(session, _) => {
                self.offline.forget(session);
                (true, acc)
            }
            _ => (true, acc),
        }
    }
}
