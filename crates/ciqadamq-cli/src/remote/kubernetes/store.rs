//! Judges new limits of the store by the messages that it holds, and by the size of a node.
//!
//! The chart or a preset derives the limits from other values, so they can fall without the operator's intent. A store above its
//! limits refuses publishers, or with `drop_oldest` deletes acknowledged messages.

#[cfg(test)]
mod tests;

use anyhow::{anyhow, bail};
use ciqadamq_api::Store;
use ciqadamq_config::production::{memory_risk, risks};
use ciqadamq_config::{Config, from_text, settings};
use serde_json::Value;

const KEYS: [&str; 2] = ["mqtt.msg_max_msgs", "mqtt.msg_max_bytes"];

/// The store of the new configuration.
#[derive(Debug)]
pub(super) struct NewStore {
    /// Messages and bytes. 0 means no limit.
    limits: [u64; 2],
    drops_oldest: bool,
}

impl NewStore {
    pub fn of(config: &Config) -> Self {
        let limits = settings::session_log(config).limits;
        // The default is to refuse.
        let drops_oldest = config.mqtt.store_overflow != Config::default().mqtt.store_overflow;
        Self { limits: [limits.store_messages, limits.store_bytes], drops_oldest }
    }

    /// Refuses a change that leaves too little room for the messages of the running store.
    pub(crate) fn check_usage(&self, store: &Store) -> anyhow::Result<()> {
        let starts_dropping = self.drops_oldest && store.overflow != "drop_oldest";
        let running = [(store.messages, store.messages_max), (store.bytes, store.bytes_max)];
        for ((key, new), (used, old)) in KEYS.into_iter().zip(self.limits).zip(running) {
            // Large queues stop growing at three quarters. The rest is also room for the traffic during the rollout.
            let problem = if falls(old, new) && used > new - new / 4 {
                format!("{key} falls to {new}, and the store holds {used}, which is more than three quarters of that")
            } else if starts_dropping && new != 0 && used > new {
                format!("{key} is {new}, and the store holds {used}")
            } else {
                continue;
            };
            let result = if self.drops_oldest { "delete acknowledged messages" } else { "refuse publishers" };
            return Err(anyhow!(
                "{problem}, so it could {result}. The limit follows memory, volume.size and preset, or without a \
                 preset also mqtt.max_connections, unless config sets it. Raise it, wait until the queues are shorter, or set allowStoreOverflow=true"
            ));
        }
        Ok(())
    }

    /// Judges the change for a store whose usage is unknown, by its previous limits if those are known.
    pub(crate) fn check_limits(&self, previous: Option<[u64; 2]>) -> anyhow::Result<()> {
        let may_fall = previous.unwrap_or_default().into_iter().zip(self.limits).any(|(old, new)| falls(old, new));
        // A store that refuses messages loses none, and the change may be the repair.
        if may_fall && self.drops_oldest {
            bail!(
                "no broker reports the store's usage, and the volumes may hold more than the new limits, so \
                 the store could delete acknowledged messages. Use mqtt.store_overflow = \"refuse\" until the cluster \
                 runs, or set allowStoreOverflow=true"
            );
        }
        Ok(())
    }
}

/// Refuses limits that override a preset and do not fit its sizes. Without a preset, the chart's template checks them.
pub(super) fn check_size(config: &Config) -> anyhow::Result<()> {
    let Some(of_pod) = config.preset.memory else { return Ok(()) };
    let memory = Some(config.limits.memory_bytes).filter(|bytes| *bytes > 0).map_or(of_pod, |bytes| bytes.min(of_pod));
    let of_disk = risks(config).into_iter().filter(|risk| ["preset.disk", "mqtt.msg_max_bytes"].contains(&&*risk.key));
    let mut found = memory_risk(config, memory).into_iter().chain(of_disk);
    match found.find(|risk| !config.production.accept.contains(&risk.key)) {
        Some(risk) => Err(anyhow!(
            "{risk}. The values memory and volume.size give the preset's sizes. To keep these limits, set \
             checkStoreLimits=false"
        )),
        None => Ok(()),
    }
}

/// The limits in messages and bytes, from the annotations of the chart's StatefulSet. With a preset, the chart notes
/// only the settings from which they follow.
pub(super) fn noted_limits(annotations: &Value) -> Option<[u64; 2]> {
    match annotations["ciqadamq/store-settings"].as_str() {
        Some(settings) => Some(NewStore::of(&from_text(settings).ok()?).limits),
        None => serde_json::from_str(annotations["ciqadamq/store-limits"].as_str()?).ok(),
    }
}

fn falls(old: u64, new: u64) -> bool {
    new != 0 && (old == 0 || new < old)
}
