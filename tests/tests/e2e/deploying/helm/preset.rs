//! What the chart renders with a preset. `platforms` runs the result.

use ciqadamq_tests::programs::text;
use serde_json::{Value, json};

use super::{check_config, configuration, helm, render};

fn notes(values: &Value) -> String {
    let said = text(&helm(&["install", "--dry-run=client", "ciqadamq"], values));
    said.split_once("NOTES:").unwrap_or_else(|| panic!("{said}")).1.into()
}

#[test]
fn own_keys_override_the_preset_and_the_chart_adds_no_limit() {
    let own = "mqtt.msg_max_msgs = 7000\nhttp_groups.backend.max_requests = 4\nproduction.tls_at_proxy = false";
    let objects = render(&json!({"preset": "chat", "backendUrl": "http://backend", "config": own}));
    let said = check_config(configuration(&objects));
    for expected in
        ["\nmsg_max_msgs = 7000\n", "the preset chat\nmsg_max_bytes", "max_requests = 4", "\ntls_at_proxy = false"]
    {
        assert!(said.contains(expected), "{expected}: {said}");
    }
}

#[test]
fn the_routing_port_is_declared_only_while_its_plugin_runs() {
    for (config, runs) in [("", false), ("plugins.enable = ['rmqtt-cluster-raft']", true)] {
        let objects = render(&json!({"preset": "chat", "config": config}));
        let said = check_config(configuration(&objects));
        let plugins = said.lines().find(|line| line.starts_with("# plugins that start")).unwrap();
        assert_eq!(plugins.contains("rmqtt-cluster-raft"), runs, "{plugins}");
        let container = &objects["StatefulSet/ciqadamq"]["spec"]["template"]["spec"]["containers"][0];
        for owner in [container, &objects["Service/ciqadamq-nodes"]["spec"]] {
            assert_eq!(owner["ports"].to_string().contains("6003"), runs, "{owner}");
        }
        // The pods from before the preset need the port until the rollout has replaced them.
        assert!(objects["NetworkPolicy/ciqadamq"].to_string().contains(r#"{"port":"raft"}"#));
    }
}

#[test]
fn the_check_job_judges_own_limits_unless_that_is_turned_off() {
    for (values, is_off) in [
        (json!({"preset": "chat"}), false),
        (json!({"preset": "chat", "checkStoreLimits": false}), true),
        (json!({"checkStoreLimits": false}), true),
    ] {
        assert_eq!(render(&values)["Job/ciqadamq-check"].to_string().contains("--allow-large-store"), is_off);
    }
}

#[test]
fn the_notes_name_only_the_secrets_that_the_site_needs() {
    let from_secret = json!({"name": "PRESET_BACKEND_URL", "valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}});
    let without_both = "api.tokens.backend = false\nhttp_groups.backend = false";
    for (values, expected) in [
        (json!({}), [false, false]),
        (json!({"preset": "chat"}), [true, false]),
        (json!({"preset": "chat", "extraEnv": [from_secret]}), [true, true]),
        (json!({"preset": "chat", "backendUrl": "http://backend", "config": without_both}), [false, false]),
    ] {
        let notes = notes(&values);
        assert_eq!(["api-token-backend", "webhook-secret-backend"].map(|key| notes.contains(key)), expected, "{notes}");
    }
}

/// With `--reuse-values`, the values of an older chart lack the new keys.
#[test]
fn the_new_values_may_be_missing() {
    assert_eq!(render(&json!({"preset": null, "backendUrl": null, "awaitRestore": null})), render(&json!({})));
    render(&json!({"preset": "chat", "backendUrl": null, "awaitRestore": null}));
}
