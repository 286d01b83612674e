use ciqadamq_config::from_text;
use serde_json::json;

use super::*;

const PRESET: &str = "preset = { name = 'chat', memory = '1Gi', disk = '2Gi' }\n";
const SIZES: &str = "limits = { memory_bytes = '1Gi', disk_bytes = '2Gi' }\n";

fn running(messages: u64, memory_bytes: u64) -> Store {
    let store = json!({"messages": messages, "messages_max": 0, "bytes": 0, "bytes_max": 0, "memory_bytes": memory_bytes,
        "overflow": "drop_oldest", "evicted": 0, "delayed": 0, "largest": [], "oldest": [],
        "accounts": [], "account_bytes_max": 0, "input_messages_max": 0, "input_bytes_max": 0});
    serde_json::from_value(store).unwrap()
}

#[test]
fn only_a_pod_that_the_stored_state_does_not_fit_is_refused() {
    check_usage(256 << 20, &running(120_000, 120_000_000)).unwrap();
    let refusal = check_usage(256 << 20, &running(120_000, 150_000_000)).unwrap_err().to_string();
    assert!(refusal.contains("would have 269 MB of memory, but takes up to 300 MB"), "{refusal}");
}

#[test]
fn the_state_of_a_node_that_reports_no_memory_is_judged_by_its_messages() {
    check_usage(256 << 20, &running(2_000_000, 0)).unwrap();
    check_usage(256 << 20, &running(3_000_000, 0)).unwrap_err();
}

#[test]
fn limits_that_override_a_preset_must_fit_its_sizes() {
    let check = |text: String| check_size(&from_text(&text).unwrap());
    let accepted = "mqtt.max_connections = 90000\nproduction.accept = ['limits.memory_bytes']";
    for fitting in ["", "mqtt.msg_max_msgs = 1000", "mqtt.max_connections = 30000", accepted] {
        check(format!("{PRESET}{fitting}")).unwrap();
    }
    for (keys, finding) in [
        ("mqtt.max_connections = 90000", "limits.memory_bytes: the node has 1.1 GB"),
        ("mqtt.msg_max_memory_bytes = '1GB'", "limits.memory_bytes: the node has 1.1 GB"),
        ("mqtt.checkpoint_bytes = '1GB'", "but a full store takes up to 4.4 GB"),
        ("mqtt.msg_max_bytes = 0", "mqtt.msg_max_bytes: "),
    ] {
        let refusal = check(format!("{PRESET}{keys}")).unwrap_err().to_string();
        assert!(refusal.contains(finding), "{keys}: {refusal}");
        check(format!("{SIZES}{keys}")).unwrap();
    }
    let refusal = check(format!("{PRESET}limits.memory_bytes = '256MB'")).unwrap_err().to_string();
    assert!(refusal.starts_with("limits.memory_bytes: the node has 269 MB"), "{refusal}");
}
