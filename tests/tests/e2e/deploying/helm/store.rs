//! The store's limits of a release, as the broker derives them from the chart's values.

use serde_json::{Value, json};

use super::{check_config_with, configuration, every_option, refusal, render};

const CHAT: &str = include_str!("../../../../../configs/chat.toml");

/// The output of `check-config --print` with the pod's configuration and its size of the disk.
#[track_caller]
fn checked(values: &Value) -> String {
    let objects = render(values);
    let variables = objects["StatefulSet/ciqadamq"]["spec"]["template"]["spec"]["containers"][0]["env"].as_array();
    let disk = variables.unwrap().iter().find(|variable| variable["name"] == "LIMITS_DISK_BYTES");
    check_config_with(configuration(&objects), disk.map_or("", |disk| disk["value"].as_str().unwrap()))
}

fn limits(values: &Value) -> Vec<String> {
    checked(values).lines().filter(|line| line.starts_with("msg_max_")).map(String::from).collect()
}

#[test]
fn a_release_has_the_same_store_with_and_without_the_preset() {
    for (memory, size) in [("256Mi", "1Gi"), ("4Gi", "20Gi"), ("64Gi", "1Gi"), ("1Gi", "2Ti")] {
        let mut values = json!({"memory": memory, "volume": {"size": size}});
        let without = limits(&values);
        values["preset"] = "chat".into();
        assert!(without.len() == 3 && without == limits(&values), "{values}: {without:?}");
    }
}

#[test]
fn the_configuration_has_no_key_that_the_last_release_would_refuse() {
    for values in [json!({}), json!({"preset": "chat"})] {
        let objects = render(&values);
        let text = configuration(&objects);
        assert!(!text.contains("disk_bytes") && !text.contains("msg_max_"), "{text}");
    }
}

#[test]
fn an_image_that_cannot_derive_the_limits_needs_them_from_the_preset_or_the_configuration() {
    let image = json!({"tag": "2.8.0"});
    assert!(refusal(&json!({"image": image})).contains("set mqtt.msg_max_bytes and mqtt.msg_max_msgs"));
    render(&json!({"image": image, "preset": "chat"}));
    render(&json!({"image": image, "config": CHAT}));
}

#[test]
fn the_brokers_units_give_the_same_objects_as_those_of_kubernetes() {
    let spec = |memory: &str, size: &str| {
        let values = json!({"memory": memory, "volume": {"size": size}});
        let spec = render(&values)["StatefulSet/ciqadamq"]["spec"].clone();
        let resources = spec["template"]["spec"]["containers"][0]["resources"].clone();
        (resources, spec["volumeClaimTemplates"].clone(), limits(&values))
    };
    assert_eq!(spec("1536MB", "1TB"), spec("1536Mi", "1Ti"));
    assert_eq!(spec("4GiB", "20GB"), spec("4Gi", "20Gi"));
}

#[test]
fn the_chat_configuration_keeps_its_limits_and_gets_one_for_the_memory() {
    let said = checked(&json!({"config": CHAT, "memory": "12Gi", "volume": {"size": "50Gi"}}));
    assert!(said.contains("store: up to 30000000 messages\n  size: up to 10240MB\n  memory: up to 4560MB"), "{said}");
}

#[test]
fn own_keys_join_the_charts_in_one_section_and_win() {
    let mut values = every_option();
    values["config"] = "log = 'debug'\n[mqtt]\nmsg_max_msgs = 0\nwss_addr = ''\n[cluster]\nversion_max = 6\n\
        [api.tokens.sign-up]\nscopes = ['publish']\n"
        .into();
    let said = checked(&values);
    for expected in
        ["debug", "msg_max_msgs = 0", "[::]:8883", "version_max = 6", "3@ciqadamq-3.", "sign-up", "prometheus"]
    {
        assert!(said.contains(expected), "{expected}: {said}");
    }
    assert!(!said.contains(":8443"), "{said}");
}
