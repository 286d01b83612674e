//! The chart's configuration, as `check-config` judges it.

use serde_json::{Value, json};

use super::{check_config, configuration, every_option, helm, refusal, render};
use crate::vaults::secrets::text;

const CHAT: &str = include_str!("../../../../../configs/chat.toml");
const NODE_MEMORY: f64 = 100e6;

/// What `check-config` says about the configuration of these values, and the resources of a pod.
struct Checked {
    said: String,
    memory: f64,
    volume: f64,
}

impl Checked {
    #[track_caller]
    fn without_warnings(values: &Value) -> Self {
        let objects = render(values);
        let spec = &objects["StatefulSet/ciqadamq"]["spec"];
        let memory = quantity(&spec["template"]["spec"]["containers"][0]["resources"]["limits"]["memory"]);
        let volume = quantity(&spec["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"]);
        // This key takes the place of the container's limit.
        let limit = format!("[limits]\nmemory_bytes = {memory}\n");
        let config = configuration(&objects);
        let config = if config.contains("[limits]") { config.replace("[limits]", &limit) } else { limit + config };
        let said = check_config(&config);
        let is_machine_smaller = said.contains("limits.memory_bytes has no effect");
        let is_about_machine =
            |line: &str| line.contains("open file limit") || is_machine_smaller && line.contains("memory");
        assert!(said.lines().filter(|line| line.starts_with("warning")).all(is_about_machine), "{values}: {said}");
        Self { said, memory, volume }
    }

    fn peak_memory(&self) -> f64 {
        let of_keys = self.figure("in work queues, and ").unwrap_or(0.0);
        self.figure("and up to ").unwrap() + NODE_MEMORY + of_keys
    }

    fn disk(&self) -> f64 {
        self.figure("  disk: ").unwrap_or(0.0)
    }

    fn figure(&self, before: &str) -> Option<f64> {
        let mut words = self.said.split_once(before)?.1.split(' ');
        let number = words.next()?.parse::<f64>().unwrap();
        Some(number * if words.next()? == "GB" { 1e9 } else { 1e6 })
    }
}

fn quantity(value: &Value) -> f64 {
    let text = value.as_str().unwrap();
    let (number, unit) = text.split_at(text.len() - 2);
    let power = ["Mi", "Gi", "Ti"].iter().position(|known| *known == unit).unwrap() as i32 + 2;
    number.parse::<f64>().unwrap() * 1024_f64.powi(power)
}

#[test]
fn the_derived_limits_use_the_memory_or_the_volume_and_fit_both() {
    for values in [
        json!({}),
        json!({"memory": "256Mi", "volume": {"size": "1Gi"}}),
        json!({"memory": "12Gi", "volume": {"size": "50Gi"}}),
        json!({"memory": "64Gi", "volume": {"size": "1Gi"}}),
        json!({"memory": "1Gi", "volume": {"size": "2Ti"}}),
        json!({"replicas": 1}),
        json!({"replicas": 5}),
        json!({"config": "mqtt.checkpoint_bytes = '3GB'"}),
        every_option(),
    ] {
        let checked = Checked::without_warnings(&values);
        let (of_memory, of_volume) = (checked.peak_memory() / checked.memory, checked.disk() / checked.volume);
        assert!(of_memory < 0.75 && of_volume < 0.82, "{values}: {}", checked.said);
        assert!(of_memory > 0.48 || of_volume > 0.7, "{values}: {}", checked.said);
    }
}

#[test]
fn payloads_in_memory_count_against_the_memory() {
    let objects = render(&json!({"config": "mqtt.durability = 'memory'"}));
    let checked = Checked { said: check_config(configuration(&objects)), memory: quantity(&json!("4Gi")), volume: 0.0 };
    assert!((0.48..0.75).contains(&(checked.peak_memory() / checked.memory)), "{}", checked.said);
}

#[test]
fn the_derived_limits_leave_room_for_the_allowed_connections() {
    let checked = Checked::without_warnings(&json!({"config": "mqtt.max_connections = 200000"}));
    let of_memory = (checked.peak_memory() + 200_000.0 * 12e3) / checked.memory;
    assert!((0.7..0.76).contains(&of_memory), "{}", checked.said);
}

#[test]
fn the_notes_warn_if_a_full_node_would_shed_clients() {
    for (config, memory, warns) in [
        ("", "4Gi", false),
        ("mqtt.max_connections = 200000", "4Gi", false),
        ("mqtt.max_connections = 250000", "4Gi", true),
        (CHAT, "10Gi", true),
        (CHAT, "13Gi", false),
    ] {
        let values = json!({"config": config, "memory": memory, "volume": {"size": "50Gi"}});
        let said = text(&helm(&["install", "--dry-run=client", "ciqadamq"], &values));
        assert!(said.contains("The store holds"), "{said}");
        assert_eq!(said.contains("sheds clients"), warns, "{said}");
    }
}

#[test]
fn the_chat_configuration_keeps_its_limits_and_is_refused_on_a_smaller_node() {
    let checked = Checked::without_warnings(&json!({"config": CHAT, "memory": "12Gi", "volume": {"size": "50Gi"}}));
    assert!(checked.said.contains("store: up to 30000000 messages"), "{}", checked.said);
    assert!(checked.peak_memory() < checked.memory && checked.disk() < checked.volume, "{}", checked.said);

    let of_memory = refusal(&json!({"config": CHAT, "volume": {"size": "50Gi"}}));
    assert!(of_memory.contains(&format!("{:.1} GB of memory", checked.peak_memory() / 1e9)), "{of_memory}");
    let of_disk = refusal(&json!({"config": CHAT, "memory": "12Gi"}));
    assert!(of_disk.contains(&format!("{:.1} GB of disk", checked.disk() / 1e9)), "{of_disk}");
    render(&json!({"config": CHAT, "checkStoreLimits": false}));
}

#[test]
fn own_keys_join_the_charts_in_one_section_and_win() {
    let mut values = every_option();
    values["config"] = "log = 'debug'\n[mqtt]\nmsg_max_msgs = 0\nwss_addr = ''\n[cluster]\nversion_max = 6\n\
        [api.tokens.sign-up]\nscopes = ['publish']\n"
        .into();
    values["checkStoreLimits"] = false.into();
    let said = check_config(configuration(&render(&values)));
    for expected in
        ["debug", "msg_max_msgs = 0", "[::]:8883", "version_max = 6", "3@ciqadamq-3.", "sign-up", "prometheus"]
    {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    assert!(!said.contains(":8443"), "{said}");
}
