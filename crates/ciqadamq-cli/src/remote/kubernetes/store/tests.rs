use serde_json::json;

use super::*;

/// A store with 300 messages in 3,000 bytes.
fn running([messages_max, bytes_max]: [u64; 2], overflow: &str) -> Store {
    let store = json!({"messages": 300, "messages_max": messages_max, "bytes": 3000, "bytes_max": bytes_max,
        "overflow": overflow, "evicted": 0, "delayed": 0, "largest": [], "oldest": [],
        "accounts": [], "account_bytes_max": 0, "input_messages_max": 0, "input_bytes_max": 0});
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

const PRESET: &str = "preset = { name = 'chat', memory = '1Gi', disk = '2Gi' }\n";

#[test]
fn limits_that_override_a_preset_must_fit_its_sizes() {
    let check = |keys: &str| check_size(&from_text(&format!("{PRESET}{keys}")).unwrap());
    for fitting in
        ["", "mqtt.msg_max_msgs = 1000", "mqtt.max_connections = 90000\nproduction.accept = ['limits.memory_bytes']"]
    {
        check(fitting).unwrap();
    }
    for (keys, finding) in [
        ("mqtt.max_connections = 90000", "limits.memory_bytes: the node has 1.1 GB"),
        ("mqtt.max_connections = 90000\nlimits.memory_bytes = '8GB'", "limits.memory_bytes: the node has 1.1 GB"),
        ("limits.memory_bytes = '256MB'", "limits.memory_bytes: the node has 269 MB"),
        ("mqtt.checkpoint_bytes = '1GB'", "preset.disk: "),
        ("mqtt.msg_max_bytes = 0", "mqtt.msg_max_bytes: "),
    ] {
        let refusal = check(keys).unwrap_err().to_string();
        assert!(refusal.starts_with(finding), "{keys}: {refusal}");
    }
    check_size(&from_text("mqtt.msg_max_bytes = 0").unwrap()).unwrap();
}

#[test]
fn the_previous_limits_follow_from_either_annotation() {
    let settings = format!("{PRESET}mqtt.msg_max_bytes = 5000000");
    assert_eq!(noted_limits(&json!({"ciqadamq/store-settings": settings})), Some([555_000, 5_000_000]));
    assert_eq!(noted_limits(&json!({"ciqadamq/store-limits": "[1, 2]"})), Some([1, 2]));
    assert_eq!(noted_limits(&json!({"ciqadamq/store-settings": "["})), None);
    assert_eq!(noted_limits(&Value::Null), None);
}
