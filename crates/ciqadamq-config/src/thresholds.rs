//! The store's thresholds in messages, bytes and memory, for `check-config` and `store status`.

use ciqadamq_session_state::{Limits, MemoryLimit, Usage};

use crate::{Config, settings};

/// The thresholds of a configuration. `None` if the node keeps no sessions, or its store has no limit.
pub fn of_config(config: &Config) -> Option<String> {
    let limits = settings::session_log(config).limits;
    let quota = settings::cluster_settings(config).input_quota(&limits);
    let Usage { messages, bytes, memory } = limits.of_store();
    describe([messages, bytes, memory], [quota.messages, quota.bytes]).filter(|_| config.keeps_sessions())
}

/// The limits of the store are given as messages, bytes and memory, and the sender's quota as the first two. 0 means no limit.
pub fn describe([store_messages, store_bytes, memory]: [u64; 3], [messages, bytes]: [u64; 2]) -> Option<String> {
    let store_memory = if memory == 0 { MemoryLimit::None } else { MemoryLimit::Configured(memory) };
    let limits = Limits { store_messages, store_bytes, store_memory, ..Limits::default() };
    if limits == Limits::default() {
        return None;
    }
    let at = limits.thresholds();
    let rows = [
        (Usage { messages, bytes, memory: 0 }, "sender's quota: one user's messages in one of the backend's queues"),
        (at.large_queue, "large queue"),
        (at.backend_share, "backend's share: all its queues together, once the store is crowded"),
        (at.crowded, "crowded store: large queues stop growing"),
        (at.nearly_full, "backend's ceiling: if its queues hold this much, its small ones refuse too"),
        (limits.of_store(), "full store: mqtt.store_overflow applies"),
        (at.reserve, "end of the reserve for Wills, events and the API"),
        (at.online_reserve, "end of the reserve for online recipients"),
    ];
    let show = |amount: u64| if amount == 0 { "no limit".into() } else { amount.to_string() };
    let of_memory = |text: String| if memory == 0 { String::new() } else { format!("  {text:>12}") };
    let amounts = if memory == 0 { "either" } else { "any" };
    let mut text = format!(
        "thresholds, reached by {amounts} amount:\n  {:>10}  {:>13}{}",
        "MESSAGES",
        "BYTES",
        of_memory("MEMORY".into())
    );
    for (Usage { messages, bytes, memory }, meaning) in rows {
        text += &format!("\n  {:>10}  {:>13}{}  {meaning}", show(messages), show(bytes), of_memory(show(memory)));
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_shows_the_default_thresholds() {
        let text = of_config(&Config::default()).unwrap();
        assert!(include_str!("../../../docs/delivery.md").contains(&text), "{text}");
    }

    #[test]
    fn a_threshold_without_a_limit_is_shown_as_no_limit() {
        assert!(describe([1600, 0, 0], [0, 0]).unwrap().contains("100       no limit  large queue"));
        assert!(describe([0, 0, 3200], [0, 0]).unwrap().contains("no limit           200  large queue"));
        assert_eq!(describe([0, 0, 0], [10, 10]), None);
    }
}
