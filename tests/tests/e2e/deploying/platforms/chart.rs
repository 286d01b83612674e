//! The pods that the chart describes.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};

use ciqadamq_tests::programs::text;
use serde_json::Value;

use super::SECRETS;
use super::machine::{Container, Machine, USER};
use crate::deploying::helm::{CHART, configuration, helm_with, parse};

#[track_caller]
pub fn pods(machine: &Machine, values: &Value) -> Vec<Container> {
    pods_of(CHART, machine, values)
}

#[track_caller]
pub fn pods_of(chart: &str, machine: &Machine, values: &Value) -> Vec<Container> {
    let output = helm_with(chart, &["template", "ciqadamq"], values);
    assert!(output.status.success(), "{}", text(&output));
    let objects = parse(&output.stdout);
    let spec = &objects["StatefulSet/ciqadamq"]["spec"];
    let container = &spec["template"]["spec"]["containers"][0];

    let mut mounts = Vec::new();
    for mount in container["volumeMounts"].as_array().unwrap() {
        let files = match mount["name"].as_str().unwrap() {
            "data" => continue,
            "config" => vec![("ciqadamq.toml", configuration(&objects))],
            "secrets" => SECRETS.iter().map(|(_, file, value)| (*file, *value)).collect(),
            other => panic!("the test has no volume `{other}`"),
        };
        let dir = machine.volume();
        for (name, content) in files {
            let path = dir.join(name);
            fs::write(&path, content).unwrap();
            chown(&path, None, Some(USER)).unwrap();
            fs::set_permissions(&path, Permissions::from_mode(0o440)).unwrap();
        }
        mounts.push(format!("{}:{}:ro", dir.display(), mount["mountPath"].as_str().unwrap()));
    }
    let memory_bytes = Some(bytes(container["resources"]["limits"]["memory"].as_str().unwrap()));
    let pod = |id: u64| {
        // The only variable without a value comes from the pod's ordinal.
        let assign = |variable: &Value| {
            let value = variable["value"].as_str().map_or(id.to_string(), String::from);
            format!("{}={value}", variable["name"].as_str().unwrap())
        };
        let variables = container["env"].as_array().unwrap().iter().map(assign).collect();
        Container { memory_bytes, mounts: mounts.clone(), variables }
    };
    (1..=spec["replicas"].as_u64().unwrap()).map(pod).collect()
}

/// The lines of a `backend.env` with the variables that the chart's notes list.
pub fn backend_variables(values: &Value) -> String {
    let notes = text(&helm_with(CHART, &["install", "--dry-run=client", "ciqadamq"], values));
    let assign = |entry: &str| {
        let (name, rest) = entry.split_once(',').unwrap();
        let secret = SECRETS.iter().find(|(_, file, _)| rest.contains(&format!("key: {file}}}")));
        let value = secret.map_or_else(|| rest.split('"').nth(1).unwrap(), |(_, _, value)| *value);
        format!("CIQADAMQ_{name}={value}\n")
    };
    notes.lines().filter_map(|line| line.strip_prefix("  - {name: CIQADAMQ_")).map(assign).collect()
}

fn bytes(quantity: &str) -> u64 {
    let (number, unit) = quantity.split_at(quantity.len() - 2);
    number.parse::<u64>().unwrap() << if unit == "Gi" { 30 } else { 20 }
}
