//! Judges a node's size by the limits of its store, and by the state that the cluster holds.
//!
//! Lower limits need no check, because they wait until the store fits them. A smaller pod takes effect at once.

#[cfg(test)]
mod tests;

use anyhow::{anyhow, ensure};
use ciqadamq_api::Store;
use ciqadamq_config::Config;
use ciqadamq_config::capacity::{memory_with_store, show_bytes};
use ciqadamq_config::production::{memory_risk, risks};

const DISK_KEYS: [&str; 2] = ["preset.disk", "mqtt.msg_max_bytes"];

/// The memory of a pod. `None` if the configuration does not state it.
pub(super) fn memory_bytes(config: &Config) -> Option<u64> {
    let stated = [config.preset.memory.unwrap_or(0), config.limits.memory_bytes];
    stated.into_iter().filter(|bytes| *bytes > 0).min()
}

/// Refuses a pod that the running store does not fit into.
pub(super) fn check_usage(memory_bytes: u64, store: &Store) -> anyhow::Result<()> {
    let needed = memory_with_store(store.memory_bytes, store.messages);
    ensure!(
        needed <= memory_bytes as f64,
        "a pod would have {} of memory, but takes up to {} with the stored sessions and messages. Raise memory, wait \
         until the queues are shorter, or set allowStoreOverflow=true",
        show_bytes(memory_bytes as f64),
        show_bytes(needed)
    );
    Ok(())
}

/// Refuses limits that override a preset, if a full store would not fit the memory or the volume.
pub(super) fn check_size(config: &Config) -> anyhow::Result<()> {
    let Some(memory) = memory_bytes(config).filter(|_| config.preset.name.is_some()) else { return Ok(()) };
    let of_disk = risks(config).into_iter().filter(|risk| DISK_KEYS.contains(&&*risk.key));
    let mut found = memory_risk(config, memory).into_iter().chain(of_disk);
    match found.find(|risk| !config.production.accept.contains(&risk.key)) {
        Some(risk) => Err(anyhow!(
            "{risk}. The values memory and volume.size give the preset's sizes. To keep these limits, set \
             checkStoreLimits=false"
        )),
        None => Ok(()),
    }
}
