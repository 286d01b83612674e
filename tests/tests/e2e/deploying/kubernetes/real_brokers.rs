//! The chart and the manifests with real brokers in their pods, under restricted Pod Security.

mod preset;
mod restore;
mod site;

use std::net::TcpStream;
use std::thread;
use std::time::Duration;

use ciqadamq_tests::{Random, Traffic, Version, eventually, in_namespace, random_token};
use serde_json::{Value, json};

use self::site::Site;
use super::kubelet::fixed_address;
use super::{MANIFESTS, apply_edited, pods};

/// With this, no queue of [`Traffic`] overflows.
const CONFIG: &str = "[mqtt]\nmax_mqueue_len = 32000\n";
/// The time between the updates of two pods' Secret volumes. The first and the last of three are 85 s apart.
const KUBELET_DELAY: Duration = Duration::from_millis(42_500);

#[test]
#[ignore = "takes ten minutes"]
fn the_chart_loses_no_message_through_changes_rotation_a_drain_and_growth() {
    in_namespace(|| {
        let site = Site::start();
        let mut values = json!({"image": {"repository": "ciqadamq"}, "memory": "1Gi", "config": CONFIG});
        site.upgrade(&values).unwrap();
        let traffic = Traffic::start(&site.nodes(3), &mut Random::from_env());
        let step = |what: &str, ready_min: usize| site.check_step(what, ready_min, &traffic);
        step("install", 0);

        change_values(&site, &mut values);
        step("change values", 2);
        refuse_mistakes(&site, &values);
        step("refuse mistakes", 3);
        change_the_volume_size(&site, &mut values);
        // The store's limit follows the volume, so the pods restart.
        step("change the volume size", 2);
        rotate_tokens(&site);
        step("rotate the tokens", 3);
        let secret = site.secret();
        drain(&site);
        step("drain a machine", 2);
        roll_back_a_stalled_change(&site, &values);
        step("roll back a stalled change", 2);

        values["replicas"] = 5.into();
        let notes = site.upgrade(&values).unwrap();
        site.check_members(5);
        step("grow to five", 2);
        let refusal = site.helm(&["rollback", "ciqadamq"]).unwrap_err();
        assert!(refusal.contains("`ciqadamq cluster remove 5` and `ciqadamq cluster remove 4`"), "{refusal}");
        // Helm leaves the release pending until a rollback succeeds.
        let deployed = notes.lines().find_map(|line| line.strip_prefix("REVISION: ")).unwrap();
        site.helm(&["rollback", "ciqadamq", deployed]).unwrap();
        step("refuse a rollback to three", 5);
        let notes = shrink(&site, &mut values, &notes, 3);
        step("shrink to three", 2);
        traffic.finish();

        shrink(&site, &mut values, &notes, 1);
        site.helm(&["uninstall", "ciqadamq", "--cascade=foreground", "--wait"]).unwrap();
        site.upgrade(&values).unwrap();
        values["replicas"] = 3.into();
        site.upgrade(&values).unwrap();
        site.check_members(3);
        assert_eq!(site.secret(), secret);
        assert_eq!(site.nodes(3)[2].rest.get("/api/v1/users/numbers-backend").status, 200);
        println!("shrink to one, uninstall, install and grow to three: the users and the Secret are kept");
    });
}

#[test]
#[ignore = "takes two minutes"]
fn no_change_of_the_chart_deletes_a_stored_message() {
    in_namespace(|| {
        let site = Site::start();
        let config = "[mqtt]\nstore_overflow = 'drop_oldest'\n";
        let large = json!({"image": {"repository": "ciqadamq"}, "replicas": 1, "memory": "256Mi", "config": config});
        let small = with(&large, "config", format!("{config}msg_max_bytes = '11MB'").into());
        site.upgrade(&small).unwrap();
        site.upgrade(&large).unwrap();

        let node = site.nodes(1).remove(0);
        let account = node.superuser("backend");
        let mut publisher = node.client(&account, Version::V5, "publisher");
        let payload = "x".repeat(100_000);
        for device in ["a", "b", "c", "d", "e"] {
            let (mut phone, _) = node.connect(&account.connect(Version::V5, device).persistent(3600)).accepted();
            phone.subscribe(&[device]);
            phone.disconnect();
            for _ in 0..30 {
                publisher.publish_ok(device, &payload, 1);
            }
        }
        publisher.disconnect();

        let assert_kept = || assert_eq!(node.rest.get("/api/v1/store").json()["messages"], 150);
        site.upgrade(&small).unwrap();
        assert_kept();
        site.upgrade(&large).unwrap();
        site.helm(&["rollback", "ciqadamq", "1"]).unwrap();
        assert_kept();
        site.helm(&["uninstall", "ciqadamq", "--cascade=foreground", "--wait"]).unwrap();
        site.upgrade_with(&["--wait"], &small).unwrap();
        assert_kept();
        assert!(node.rest.get("/api/v1/problems").text().contains("limit_waits"));
        println!("an upgrade, a rollback and an installation with a smaller store keep all 150 messages");
    });
}

#[test]
#[ignore = "takes two minutes"]
fn the_manifests_grow_to_five_nodes_with_one_apply_and_the_script() {
    in_namespace(|| {
        let site = Site::start();
        let keys = ["api-token", "repl-token", "pepper"].map(|key| format!("--from-literal={key}={}", random_token()));
        site.shell(&format!("kubectl -n mqtt create secret generic ciqadamq {}", keys.join(" "))).unwrap();
        let config = format!("{CONFIG}[db]");
        let own_edits = [("ciqadamq.toml", "[db]", config.as_str()), ("statefulset.yaml", "4Gi", "2Gi")];
        let script = format!("ROLLOUT_TIMEOUT_SECS=120 {MANIFESTS}/rollout.sh -n mqtt");
        apply_edited(&site.plane, &own_edits);
        site.shell(&script).unwrap();
        let traffic = Traffic::start(&site.nodes(3), &mut Random::from_env());
        site.check_step("apply", 0, &traffic);

        let ends = [5363, 6003].map(|port| {
            let added = [4, 5].map(|id| format!(r#", "{id}@ciqadamq-{id}.ciqadamq-nodes:{port}""#)).concat();
            (format!(r#":{port}"]"#), format!(r#":{port}"{added}]"#))
        });
        let mut edits = own_edits.to_vec();
        edits.extend(ends.iter().map(|(old, new)| ("ciqadamq.toml", old.as_str(), new.as_str())));
        edits.push(("statefulset.yaml", "replicas: 3", "replicas: 5"));
        apply_edited(&site.plane, &edits);
        print!("{}", site.shell(&script).unwrap());
        site.check_members(5);
        site.check_step("grow to five", 2, &traffic);

        site.shell("kubectl -n mqtt exec ciqadamq-1 -- ciqadamq cluster remove 5").unwrap();
        let refusal = site.shell(&script.replace("=120", "=20")).unwrap_err();
        assert!(refusal.contains("node 5 was removed from the cluster; lower replicas"), "{refusal}");
        site.check_members(4);
        site.check_step("leave a removed node out", 4, &traffic);

        // A restart would now leave two of four members.
        apply_edited(&site.plane, &own_edits);
        let refusal = site.shell(&script.replace("=120", "=5")).unwrap_err();
        assert!(refusal.contains("node 4 is a member and has no pod") && !refusal.contains("evicted"), "{refusal}");
        site.check_step("scale down without a removal", 3, &traffic);
        traffic.finish();
    });
}

fn change_values(site: &Site, values: &mut Value) {
    let certified = rcgen::generate_simple_self_signed(["mqtt.example".to_owned()]).unwrap();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "certificate"},
        "stringData": {"tls.crt": certified.cert.pem(), "tls.key": certified.signing_key.serialize_pem()}});
    site.plane.run(&["-n", "mqtt", "create", "-f", "-"], &secret.to_string());
    let tokens = site.secret();
    values["tls"] = json!({"secretName": "certificate"});
    values["amqp"] = json!({"enabled": true});
    values["loadBalancer"] = json!({"enabled": true, "sourceRanges": ["192.0.2.0/24"]});
    values["ingress"] = json!({"enabled": true, "host": "mqtt.example"});
    site.upgrade(values).unwrap();
    for ordinal in 1..=3 {
        for port in [8883, 8443, 5672, 5671] {
            TcpStream::connect((fixed_address(ordinal), port)).unwrap();
        }
    }
    assert_eq!(site.secret(), tokens);
}

fn refuse_mistakes(site: &Site, values: &Value) {
    let before = site.plane.get("statefulset/ciqadamq")["spec"].take();
    for (key, value, expected) in [
        ("config", json!("[mqtt]\nmax_inflite = 10"), "did you mean `mqtt.max_inflight`"),
        ("replicas", json!(1), "`ciqadamq cluster remove 3` and `ciqadamq cluster remove 2`"),
        ("volume", json!({"size": "30Gi"}), "kubectl -n mqtt patch pvc data-ciqadamq-3"),
        ("existingSecret", json!("absent"), "the Secret absent is missing"),
    ] {
        let refusal = site.upgrade(&with(values, key, value)).unwrap_err();
        // The StatefulSet must stay until the claims have grown, which their class may refuse.
        assert!(refusal.contains(expected) && !refusal.contains("delete statefulset"), "{refusal}");
    }
    // Without this service, the check cannot ask for the members. The next upgrade restores it.
    site.plane.run(&["-n", "mqtt", "delete", "service", "ciqadamq-api"], "");
    let refusal = site.upgrade(&with(values, "replicas", json!(1))).unwrap_err();
    assert!(refusal.contains("3 of 3 pods are ready, and replicas falls to 1"), "{refusal}");
    site.upgrade(values).unwrap();
    assert_eq!(site.plane.get("statefulset/ciqadamq")["spec"], before);
}

fn change_the_volume_size(site: &Site, values: &mut Value) {
    values["volume"] = json!({"size": "10Gi"});
    let refusal = site.upgrade(values).unwrap_err();
    site.follow(&refusal, "--cascade=orphan");
    site.upgrade(values).unwrap();
}

fn rotate_tokens(site: &Site) {
    let patch = json!({"stringData": {"api-token": random_token(), "repl-token": random_token()}});
    site.plane.run(&["-n", "mqtt", "patch", "secret", "ciqadamq", "-p", &patch.to_string()], "");
    for (ordinal, node) in (1..).zip(site.nodes(3)) {
        if ordinal > 1 {
            thread::sleep(KUBELET_DELAY);
        }
        site.kubelet.refresh_volumes(&format!("ciqadamq-{ordinal}"));
        eventually("the node accepts the new token", || (node.rest.get("/api/v1/token").status == 200).then_some(()));
    }
    site.check_members(3);
}

fn drain(site: &Site) {
    let machine = || pods(&site.plane)["ciqadamq-1"]["spec"]["nodeName"].as_str().unwrap().to_owned();
    let drained = machine();
    site.plane.run(&["drain", &drained, "--timeout=2m"], "");
    site.check_members(3);
    assert_ne!(machine(), drained);
}

fn roll_back_a_stalled_change(site: &Site, values: &Value) {
    let too_large = with(&with(values, "cpu", json!(100)), "rolloutTimeoutSecs", json!(25));
    let refusal = site.upgrade(&too_large).unwrap_err();
    assert!(refusal.contains("Insufficient cpu") && refusal.matches("evicted").count() == 1, "{refusal}");
    site.helm(&["rollback", "ciqadamq"]).unwrap();
    site.check_members(3);
}

/// Follows the chart's notes, and returns the next ones.
fn shrink(site: &Site, values: &mut Value, notes: &str, replicas: u8) -> String {
    site.follow(notes, "cluster remove");
    values["replicas"] = replicas.into();
    let next_notes = site.upgrade(values).unwrap();
    site.follow(notes, "delete pvc");
    site.check_members(replicas);
    next_notes
}

fn with(values: &Value, key: &str, value: Value) -> Value {
    let mut values = values.clone();
    values[key] = value;
    values
}
