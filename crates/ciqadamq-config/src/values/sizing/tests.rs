#![allow(clippy::unwrap_used)]

use ciqadamq_session_state::COPY_BYTES;

use super::*;
use crate::capacity::{most_disk, most_memory};
use crate::from_text;

const CLUSTER: &str = "api.token = 'a-token-for-this-test'
    cluster = { enabled = true, node_id = 1, leader_id = 1, node_grpc_addrs = ['1@a:1', '2@b:1', '3@c:1'] }";
/// The average charge of an entry in a store whose backend's queues hold three quarters of them as events.
const ENTRY_MEMORY: u64 = 56;

fn preset(memory: &str, disk: &str, keys: &str) -> Config {
    from_text(&format!("preset = {{ name = 'chat', memory = '{memory}', disk = '{disk}' }}\n{keys}")).unwrap()
}

fn sized(memory: &str, disk: &str, keys: &str) -> Config {
    from_text(&format!("limits = {{ memory_bytes = '{memory}', disk_bytes = '{disk}' }}\n{keys}")).unwrap()
}

fn store(config: &Config) -> [u64; 3] {
    [config.mqtt.msg_max_msgs, config.mqtt.msg_max_bytes, config.mqtt.msg_max_memory_bytes]
}

#[test]
fn the_limits_fit_the_memory_and_the_disk() {
    for megabytes in [256_u64, 300, 512, 1024, 1536, 4096, 12_288, 44_000, 49_152, 1 << 20] {
        for gigabytes in [1_u64, 2, 5, 20, 47, 50, 1024] {
            for keys in ["", "mqtt.durability = 'memory'", "mqtt.checkpoint_bytes = '100MB'"] {
                let config =
                    preset(&format!("{megabytes}MB"), &format!("{gigabytes}GB"), &format!("{keys}\n{CLUSTER}"));
                let (site, mqtt) = (format!("{megabytes}MB, {gigabytes}GB, {keys}"), &config.mqtt);
                let memory = (megabytes * MB) as f64;
                assert!(most_memory(&config) <= 0.76 * memory, "{site}");
                let reserve = mqtt.msg_max_memory_bytes as f64 * 0.2 * STORE_PEAK;
                assert!(most_memory(&config) + reserve <= 0.85 * memory, "{site}");
                assert!(most_disk(&config) <= 0.8 * (gigabytes << 30) as f64, "{site}");
                let sessions = sessions_max(mqtt.msg_max_memory_bytes);
                assert!((1..=sessions).contains(&(mqtt.max_connections as u64)), "{site}");
                let limits = &config.limits;
                assert!(limits.input_messages_per_user > 0 && limits.input_bytes_per_user > 0, "{site}");
            }
        }
    }
}

#[test]
fn the_preset_admits_what_it_did_in_2_8() {
    // The messages and MB of the store, the keys, the connections, and the messages and MB of a user's input.
    let released = [
        ("256Mi", "1Gi", [79_000, 27, 140_000, 2000, 3000, 1]),
        ("1Gi", "20Gi", [555_000, 189, 979_000, 15_000, 10_000, 7]),
        ("4Gi", "2Gi", [1_065_000, 363, 2_000_000, 147_000, 10_000, 14]),
        ("4Gi", "20Gi", [2_606_000, 889, 2_000_000, 69_000, 10_000, 35]),
        ("12Gi", "50Gi", [8_248_000, 2815, 2_000_000, 212_000, 10_000, 64]),
        ("48Gi", "20Gi", [12_434_000, 4244, 2_000_000, 1_000_000, 10_000, 64]),
        ("48Gi", "1Ti", [30_000_000, 10_240, 2_000_000, 1_000_000, 10_000, 64]),
    ];
    for (memory, disk, before) in released {
        let Config { mqtt, limits, .. } = preset(memory, disk, "");
        let now = [
            mqtt.msg_max_msgs,
            mqtt.msg_max_bytes >> 20,
            mqtt.idempotency_keys.unwrap().into(),
            mqtt.max_connections as u64,
            limits.input_messages_per_user,
            limits.input_bytes_per_user >> 20,
        ];
        assert!(now.iter().zip(before).all(|(now, before)| *now >= before), "{memory} and {disk}: {now:?}");
        assert!(now[5] <= before[1] / 10, "one sender could crowd the store of {memory} and {disk} during the upgrade");
        let of_rooms = before[1] * MB / COPY_BYTES * ENTRY_MEMORY + before[2] * KEY_MEMORY;
        assert!(of_rooms <= mqtt.msg_max_memory_bytes, "{memory} and {disk}: {}", mqtt.msg_max_memory_bytes);
    }
}

#[test]
fn a_site_without_a_preset_gets_the_same_store_and_nothing_else() {
    let config = sized("4GB", "20GB", "");
    assert_eq!(store(&config), store(&preset("4GB", "20GB", "")));
    let keys = ["mqtt.msg_max_bytes", "mqtt.msg_max_msgs", "mqtt.msg_max_memory_bytes"];
    let sizes = ["limits.memory_bytes", "limits.disk_bytes"];
    assert_eq!(crate::changed_keys(&Config::default(), &config), [&keys[..], &sizes].concat());
    assert_eq!(sized("4GB", "20GB", "mqtt.msg_max_msgs = 7").mqtt.msg_max_msgs, 7);
}

#[test]
fn the_disk_needs_the_memory_and_no_preset() {
    for (text, problem) in [
        ("limits.disk_bytes = '2GB'", "needs the node's memory"),
        ("limits.disk_bytes = '2GB'\npreset = { name = 'chat', memory = '1GB', disk = '1GB' }", "set preset.disk"),
    ] {
        let found = from_text(text).unwrap_err().to_string();
        assert!(found.contains(problem), "{found}");
    }
}

#[test]
fn the_store_gives_way_to_own_connections_and_makes_room_for_own_keys() {
    let megabytes = |keys: &str| preset("4GB", "20GB", keys).mqtt.msg_max_memory_bytes >> 20;
    assert_eq!(megabytes(""), 1488);
    assert_eq!(megabytes("mqtt.max_connections = 100"), 1488);
    assert_eq!(megabytes("mqtt.max_connections = 150000"), 945);
    assert_eq!(sessions_max(megabytes("mqtt.max_connections = 200000") * MB) / 1000, 200 - 1);
    assert_eq!(megabytes("mqtt.max_connections = 1000000"), 1488);
    assert_eq!(megabytes("mqtt.idempotency_keys = 10000000"), 1832);
}

#[test]
fn a_connection_with_tls_takes_more_memory() {
    let mut own = Config::default();
    assert_eq!(Sizing::new(4 << 30, 20 << 30, &own).connections, 86_700);
    own.mqtt.wss_addr = own.mqtt.ws_addr;
    assert_eq!(Sizing::new(4 << 30, 20 << 30, &own).connections, 69_300);
    assert_eq!(Sizing::new(4 << 30, 2 << 30, &own).connections, 124_800);
}
