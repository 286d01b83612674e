//! The chart against the manifests in `deploy/kubernetes`.

use ciqadamq_tests::programs;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{Objects, check_config, configuration, kubectl, parse, render};
use crate::deploying::kubernetes::MANIFESTS;

const NAME: &str = "app.kubernetes.io/name";

#[test]
fn the_manifests_agree_with_the_chart() {
    let dir = TempDir::new().unwrap();
    let mut manifests = parse(programs::output(kubectl(dir.path()).args(["kustomize", MANIFESTS])).as_bytes());
    // The manifests have the broker's defaults for the store and for the overlap of tokens.
    let mut chart = render(&json!({
        "config": "[mqtt]\nmsg_max_bytes = '2GB'\nmsg_max_msgs = 2000000\n[api]\ntoken_overlap_secs = 60"}));
    let map = manifests.values().find(|object| object["kind"] == "ConfigMap").unwrap();
    // The manifests leave it to the node to read the pod's memory from its cgroup.
    let with_memory = format!("{}\n[limits]\nmemory_bytes = '4Gi'", map["data"]["ciqadamq.toml"].as_str().unwrap());
    assert_eq!(values(&with_memory), values(configuration(&chart)));

    // In a shared namespace, the manifests' services and budget must not select the chart's pods.
    let pod_name =
        |objects: &Objects| objects["StatefulSet/ciqadamq"]["spec"]["template"]["metadata"]["labels"][NAME].clone();
    assert_ne!(pod_name(&manifests), pod_name(&chart));

    let mut services = manifests.values().filter(|object| object["kind"] == "Service");
    assert!(services.all(|service| service["spec"]["type"].is_null()), "a port without TLS leaves the cluster");
    for objects in [&mut manifests, &mut chart] {
        remove_intended_differences(objects);
    }
    assert_eq!(Vec::from_iter(manifests.keys()), Vec::from_iter(chart.keys()));
    for (name, object) in &manifests {
        assert_eq!(object["spec"], chart[name]["spec"], "{name}");
    }
}

#[test]
fn the_startup_probe_gives_a_larger_store_more_time() {
    let allowed_secs = |memory: &str, volume: &str| {
        let chart = render(&json!({"memory": memory, "volume": {"size": volume}}));
        let probe = &chart["StatefulSet/ciqadamq"]["spec"]["template"]["spec"]["containers"][0]["startupProbe"];
        probe["periodSeconds"].as_u64().unwrap() * probe["failureThreshold"].as_u64().unwrap()
    };
    assert_eq!([allowed_secs("512Mi", "2Gi"), allowed_secs("32Gi", "200Gi")], [170, 4040]);
}

/// The output of `check-config --print` without the sources of the values.
fn values(config: &str) -> Vec<String> {
    check_config(config).lines().filter(|line| !line.starts_with("# from ")).map(String::from).collect()
}

fn remove_intended_differences(objects: &mut Objects) {
    // The chart has jobs in place of the script.
    objects
        .retain(|name, _| !name.starts_with("ConfigMap/") && !name.ends_with("-check") && !name.ends_with("-rollout"));
    objects.values_mut().for_each(use_manifests_labels);
    let pod = &mut objects.get_mut("StatefulSet/ciqadamq").unwrap()["spec"]["template"];
    // The manifests have the configuration in a ConfigMap, and the chart in an annotation.
    pod["metadata"]["annotations"] = Value::Null;
    pod["spec"]["volumes"][0] = Value::Null;
    // The chart reserves all the memory from which it derives the store's limits.
    let container = &mut pod["spec"]["containers"][0];
    container["resources"]["requests"]["memory"] = Value::Null;
    container["env"].as_array_mut().unwrap().retain(|variable| variable["name"] != "LIMITS_DISK_BYTES");
}

fn use_manifests_labels(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.remove("app.kubernetes.io/instance");
            if let Some(name) = fields.get_mut(NAME).filter(|name| **name == "ciqadamq-node") {
                *name = "ciqadamq".into();
            }
            fields.values_mut().for_each(use_manifests_labels);
        }
        Value::Array(items) => items.iter_mut().for_each(use_manifests_labels),
        _ => {}
    }
}
