use serde_json::json;

use super::*;

/// A store with 300 messages in 3,000 bytes.
fn running([messages_max, bytes_max]: [u64; 2], overflow: &str) -> Store {
    let store = json!({"messages": 300, "messages_max": messages_max, "bytes": 3000, "bytes_max": bytes_max,
        "overflow": overflow, "evicted": 0, "delayed": 0, "largest": [], "oldest": []});
    serde_json::from_value(store).unwrap()
}

fn dropping(limits: [u64; 2]) -> NewStore {
    NewStore { limits, drops_oldest: true }
}

fn refusing(limits: [u64; 2]) -> NewStore {
    NewStore { limits, drops_oldest: false }
}

#[test]
fn a_limit_falls_only_if_a_quarter_of_it_stays_free() {
    for old in [[1000, 10_000], [0, 0]] {
        let store = running(old, "drop_oldest");
        dropping([400, 4000]).check_usage(&store).unwrap();
        let refusal = dropping([396, 4000]).check_usage(&store).unwrap_err().to_string();
        assert!(refusal.contains("msg_max_msgs falls to 396") && refusal.contains("delete"), "{refusal}");
        let refusal = refusing([400, 3996]).check_usage(&store).unwrap_err().to_string();
        assert!(refusal.contains("msg_max_bytes falls to 3996") && refusal.contains("refuse publishers"), "{refusal}");
    }
}

#[test]
fn a_full_store_may_keep_or_raise_its_limits() {
    for limits in [[290, 2900], [295, 2950], [0, 0]] {
        dropping(limits).check_usage(&running([290, 2900], "drop_oldest")).unwrap();
        refusing(limits).check_usage(&running([290, 2900], "refuse")).unwrap();
    }
}

#[test]
fn a_store_above_its_limits_does_not_start_to_drop() {
    assert!(dropping([100, 0]).check_usage(&running([100, 0], "refuse")).is_err());
    dropping([300, 0]).check_usage(&running([300, 0], "refuse")).unwrap();
}

#[test]
fn with_an_unknown_usage_only_a_store_that_refuses_may_shrink() {
    for previous in [None, Some([0, 1000]), Some([100, 1001])] {
        assert!(dropping([100, 1000]).check_limits(previous).is_err());
        refusing([100, 1000]).check_limits(previous).unwrap();
    }
    dropping([100, 2000]).check_limits(Some([100, 1000])).unwrap();
}
