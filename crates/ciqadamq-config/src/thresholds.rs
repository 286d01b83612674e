//! The store's thresholds in messages and bytes, for `check-config` and `store status`.

use ciqadamq_session_state::{Limits, Usage};

use crate::{Config, settings};

/// The thresholds of a configuration. `None` if the node keeps no sessions, or its store has no limit.
pub fn of_config(config: &Config) -> Option<String> {
    let limits = settings::session_log(config).limits;
    let quota = settings::cluster_settings(config).input_quota(&limits);
    let text = describe([limits.store_messages, limits.store_bytes], [quota.messages, quota.bytes]);
    text.filter(|_| config.keeps_sessions())
}

/// The limits of the store and the sender's quota are each given as messages and bytes. 0 means no limit.
pub fn describe([store_messages, store_bytes]: [u64; 2], [messages, bytes]: [u64; 2]) -> Option<String> {
    if store_messages == 0 && store_bytes == 0 {
        return None;
    }
    let limits = Limits { store_messages, store_bytes, queue_messages: 0, queue_bytes: 0, retained_per_user: 0 };
    let at = limits.thresholds();
    let rows = [
        (Usage { messages, bytes }, "sender's quota: one user's messages in one of the backend's queues"),
        (at.large_queue, "large queue"),
        (at.backend_share, "backend's share: all its queues together, once the store is crowded"),
        (at.crowded, "crowded store: large queues stop growing"),
        (at.nearly_full, "backend's ceiling: if its queues hold this much, its small ones refuse too"),
        (Usage { messages: store_messages, bytes: store_bytes }, "full store: mqtt.store_overflow applies"),
        (at.reserve, "end of the reserve for Wills, events and the API"),
        (at.online_reserve, "end of the reserve for online recipients"),
    ];
    let show = |amount: u64| if amount == 0 { "no limit".into() } else { amount.to_string() };
    let mut text = format!("thresholds, reached by either amount:\n  {:>10}  {:>13}", "MESSAGES", "BYTES");
    for (Usage { messages, bytes }, meaning) in rows {
        text += &format!("\n  {:>10}  {:>13}  {meaning}", show(messages), show(bytes));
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
        assert!(describe([1600, 0], [0, 0]).unwrap().contains("100       no limit  large queue"));
        assert_eq!(describe([0, 0], [10, 10]), None);
    }
}
