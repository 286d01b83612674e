//! The files in `deploy/kubernetes`, against Kubernetes' own API server, controllers and scheduler.

mod control_plane;
#[cfg(target_os = "linux")]
mod kubelet;
#[cfg(target_os = "linux")]
mod real_brokers;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

use ciqadamq_tests::programs::text;
use ciqadamq_tests::vault::OpenBao;
use ciqadamq_tests::{command, eventually_within, random_token};
use serde_json::{Value, json};
use tempfile::TempDir;

use self::control_plane::{ControlPlane, PATIENCE};

pub const MANIFESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/kubernetes");
const PODS: [&str; 3] = ["ciqadamq-1", "ciqadamq-2", "ciqadamq-3"];

/// Applies a copy of the manifests, with one edit of `kustomization.yaml`.
fn apply(plane: &ControlPlane, old: &str, new: &str) {
    apply_edited(plane, &[("kustomization.yaml", old, new)]);
}

/// Applies a copy of the manifests. Each edit has a file, a text in it and the replacement.
fn apply_edited(plane: &ControlPlane, edits: &[(&str, &str, &str)]) {
    let copy = TempDir::new().unwrap();
    assert!(Command::new("cp").arg("-r").arg(format!("{MANIFESTS}/.")).arg(copy.path()).status().unwrap().success());
    for (file, old, new) in edits {
        let path = copy.path().join(file);
        let original = fs::read_to_string(&path).unwrap();
        assert!(original.contains(old), "{old}");
        fs::write(path, original.replace(old, new)).unwrap();
    }
    plane.run(&["-n", "mqtt", "apply", "--validate=strict", "-k", copy.path().to_str().unwrap()], "");
}

fn pods(plane: &ControlPlane) -> BTreeMap<String, Value> {
    let name = |pod: &Value| pod["metadata"]["name"].as_str().unwrap().to_owned();
    plane.get("pods")["items"].as_array().unwrap().iter().map(|pod| (name(pod), pod.clone())).collect()
}

fn has_condition(pod: &Value, kind: &str, status: &str) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == kind && condition["status"] == status)
}

fn is_terminating(pod: &Value) -> bool {
    !pod["metadata"]["deletionTimestamp"].is_null()
}

fn is_serving(pod: &Value) -> bool {
    has_condition(pod, "Ready", "True") && !is_terminating(pod)
}

fn machines(pods: &BTreeMap<String, Value>) -> Vec<&str> {
    pods.values().filter_map(|pod| pod["spec"]["nodeName"].as_str()).collect()
}

/// Runs the script as the kubelet of all machines, and checks that two pods serve at all times. `starts` tells whether
/// a new pod becomes ready. Returns the success and the output of the script.
fn roll_out(plane: &ControlPlane, timeout_secs: u64, starts: impl Fn(&Value) -> bool) -> (bool, String) {
    let mut script = plane.command(Path::new(MANIFESTS).join("rollout.sh"));
    script.args(["-n", "mqtt"]).env("ROLLOUT_TIMEOUT_SECS", timeout_secs.to_string());
    let mut script = script.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    eventually_within(3 * PATIENCE, "the script ends, and all pods run", || {
        let has_ended = script.try_wait().unwrap().is_some();
        let pods = pods(plane);
        assert!(pods.values().filter(|pod| is_serving(pod)).count() >= 2, "the quorum is lost: {pods:#?}");
        for (name, pod) in &pods {
            if is_terminating(pod) {
                plane.finish_termination(name);
            } else if pod["status"]["phase"] == "Pending" && pod["spec"]["nodeName"].is_string() {
                plane.set_ready(name, starts(pod));
            }
        }
        let running = pods.values().filter(|pod| pod["status"]["phase"] == "Running" && !is_terminating(pod));
        (has_ended && running.count() == 3).then_some(())
    });
    let output = script.wait_with_output().unwrap();
    (output.status.success(), text(&output))
}

fn image(pod: &Value) -> &str {
    pod["spec"]["containers"][0]["image"].as_str().unwrap()
}

#[test]
fn pods_get_a_machine_each_and_no_rollout_costs_the_quorum() {
    let plane = ControlPlane::start();
    plane.run(&["create", "namespace", "mqtt"], "");
    (1..=3).for_each(|number| plane.add_volume(number));
    (1..=2).for_each(|number| plane.add_machine(number));
    apply(&plane, "newName: registry.example/ciqadamq", "newName: first");
    let placed = eventually_within(PATIENCE, "two pods have a machine, and the third fits on none", || {
        let pods = pods(&plane);
        let is_refused = |pod: &Value| pod["status"].to_string().contains("anti-affinity");
        (machines(&pods).len() == 2 && pods.values().any(is_refused)).then_some(pods)
    });
    assert_eq!(BTreeSet::from_iter(machines(&placed)).len(), 2);
    plane.add_machine(3);
    eventually_within(PATIENCE, "all pods have a machine", || (machines(&pods(&plane)).len() == 3).then_some(()));
    drop(check_configuration(&plane, &[]));

    // Kubernetes' rolling update would start with pod 3 here, and leave only pod 2.
    PODS.iter().for_each(|pod| plane.set_ready(pod, *pod != "ciqadamq-1"));
    apply(&plane, "newName: registry.example/ciqadamq", "newName: broken");
    let (has_succeeded, said) = roll_out(&plane, 10, |_| false);
    assert!(!has_succeeded && said.contains("2 of 3 pods are ready"), "{said}");
    assert!(said.contains("evicted ciqadamq-1") && said.matches("evicted").count() == 1, "{said}");

    // The budget alone also protects the quorum, for example from a drain during the rollout.
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "ciqadamq-3"}});
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, eviction.to_string()).unwrap();
    let mut evict = plane.command("kubectl");
    evict.args(["create", "--raw", "/api/v1/namespaces/mqtt/pods/ciqadamq-3/eviction", "-f"]).arg(file.path());
    let refusal = text(&evict.output().unwrap());
    assert!(refusal.contains("TooManyRequests") && refusal.contains("disruption budget"), "{refusal}");

    apply(&plane, "newName: registry.example/ciqadamq", "newName: repaired");
    let (has_succeeded, said) = roll_out(&plane, PATIENCE.as_secs(), |pod| image(pod).starts_with("repaired"));
    assert!(has_succeeded && said.matches("evicted").count() == 3, "{said}");
    assert!(pods(&plane).values().all(|pod| is_serving(pod) && image(pod).starts_with("repaired")));

    #[cfg(unix)]
    {
        keep_pods_while_the_members_differ(&plane);
        grow_without_spare_machines(&plane);
    }
}

/// Runs the script, and returns its output. No broker runs here, so the shell code `exec` responds to `kubectl exec`.
#[cfg(unix)]
fn roll_out_with_exec(plane: &ControlPlane, timeout_secs: u64, exec: &str) -> String {
    let script = format!(r#"kubectl() {{ if [ "$3" = exec ]; then {exec}; else command kubectl "$@"; fi; }}; . "$0""#);
    let mut shell = plane.command("sh");
    shell.args(["-c", &script, &format!("{MANIFESTS}/rollout.sh"), "-n", "mqtt"]);
    text(&shell.env("ROLLOUT_TIMEOUT_SECS", timeout_secs.to_string()).output().unwrap())
}

/// Five members have three pods, and only the second `kubectl exec` succeeds.
#[cfg(unix)]
fn keep_pods_while_the_members_differ(plane: &ControlPlane) {
    apply(plane, "newName: registry.example/ciqadamq", "newName: next");
    let calls = tempfile::NamedTempFile::new().unwrap();
    let exec = format!(
        "echo >> {0}; [ $(wc -l < {0}) = 2 ] || {{ echo 'lost connection' >&2; return 1; }}
        echo 'users: leader 1, voters 1, 2, 3, 4, 5, learners none'",
        calls.path().display()
    );
    let said = roll_out_with_exec(plane, 10, &exec);
    assert!(said.contains("node 5 is a member and has no pod"), "{said}");
    assert_eq!(said.matches("lost connection").count(), 1, "{said}");
    assert!(!pods(plane).values().any(is_terminating), "{said}");
}

/// A new pod would take the machine of a member that stops, whether that member is ready or not.
#[cfg(unix)]
fn grow_without_spare_machines(plane: &ControlPlane) {
    (4..=5).for_each(|number| plane.add_volume(number));
    apply_edited(plane, &[("statefulset.yaml", "replicas: 3", "replicas: 5")]);
    eventually_within(PATIENCE, "the new pods fit on no machine", || {
        let set = plane.get("statefulset/ciqadamq");
        let refused = pods(plane).values().filter(|pod| pod["status"].to_string().contains("anti-affinity")).count();
        (refused == 2 && set["status"]["observedGeneration"] == set["metadata"]["generation"]).then_some(())
    });
    for is_ready in [true, false] {
        plane.set_ready("ciqadamq-2", is_ready);
        let said = roll_out_with_exec(plane, 0, "echo 'users: leader 1, voters 1, 2, 3, learners none'");
        assert!(said.contains("the new node 4 has no machine: 0/3 nodes are available"), "{said}");
        assert!(!pods(plane).values().any(is_terminating), "{said}");
    }
}

#[test]
fn the_vault_component_logs_in_with_the_pods_token() {
    let plane = ControlPlane::start();
    plane.run(&["create", "namespace", "mqtt"], "");
    apply(&plane, "#components: [vault]", "components: [vault, amqp]");
    // The other component shares this control plane, which is slow to start.
    assert_eq!(plane.get("service/ciqadamq-amqp")["spec"]["ports"][0]["targetPort"], 5672);
    assert_eq!(plane.get("networkpolicy/ciqadamq-amqp")["spec"]["ingress"][0]["ports"][0]["port"], 5672);
    let pod = eventually_within(PATIENCE, "a pod exists", || pods(&plane).remove("ciqadamq-1"));
    assert!(!pod["spec"]["volumes"].to_string().contains("secretName"), "the pod needs a Secret");

    let vault = OpenBao::start_hashicorp();
    vault.put("api-token", &random_token());
    vault.write_documented_policy();
    vault.call("POST", "sys/auth/kubernetes", &json!({"type": "kubernetes"}));
    let config = json!({"kubernetes_host": format!("https://{}", plane.api), "disable_local_ca_jwt": true,
        "kubernetes_ca_cert": fs::read_to_string(plane.ca_file()).unwrap(), "token_reviewer_jwt": plane.token});
    vault.call("POST", "auth/kubernetes/config", &config);
    let role = json!({"bound_service_account_names": "ciqadamq", "bound_service_account_namespaces": "mqtt",
        "audience": "vault", "token_policies": "ciqadamq"});
    vault.call("POST", "auth/kubernetes/role/ciqadamq", &role);

    // The kubelet would request this token and write it into the volume.
    let volume = pod["spec"]["volumes"].as_array().unwrap().iter().find(|volume| volume["projected"].is_object());
    let projection = &volume.unwrap()["projected"]["sources"][0]["serviceAccountToken"];
    let account = pod["spec"]["serviceAccountName"].as_str().unwrap();
    let audience = projection["audience"].as_str().unwrap();
    let token = plane.run(&["create", "-n", "mqtt", "token", account, "--audience", audience], "");
    let mounts = pod["spec"]["containers"][0]["volumeMounts"].as_array().unwrap();
    let mount = mounts.iter().find(|mount| mount["name"] == volume.unwrap()["name"]).unwrap();
    let mounted = format!("{}/{}", mount["mountPath"].as_str().unwrap(), projection["path"].as_str().unwrap());

    let url = vault.url();
    let (dir, node) = check_configuration(&plane, &[("VAULT_ADDR", &url)]);
    let effective = text(&node().args(["check-config", "--print"]).output().unwrap());
    assert!(effective.contains(&format!("kubernetes_jwt_file = \"{mounted}\"")), "{effective}");
    fs::write(dir.path().join("jwt"), token).unwrap();
    let config = fs::read_to_string(dir.path().join("config.toml")).unwrap();
    fs::write(dir.path().join("config.toml"), config + "\n[secrets.vault]\nkubernetes_jwt_file = 'jwt'\n").unwrap();
    let output = node().args(["secrets", "check"]).output().unwrap();
    assert!(output.status.success() && text(&output).contains("usable"), "{}", text(&output));
}

/// Checks the configuration and the environment of pod 1. Returns a directory with the former, and a way to run the
/// broker's binary there with the latter.
fn check_configuration(plane: &ControlPlane, overrides: &[(&str, &str)]) -> (TempDir, impl Fn() -> Command + use<>) {
    let dir = TempDir::new().unwrap();
    let pod = plane.get("pod/ciqadamq-1");
    let map = pod["spec"]["volumes"].as_array().unwrap().iter().find_map(|volume| volume["configMap"]["name"].as_str());
    let config = plane.get(&format!("configmap/{}", map.unwrap()))["data"]["ciqadamq.toml"].take();
    fs::write(dir.path().join("config.toml"), config.as_str().unwrap()).unwrap();
    let index = &pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"];
    let variable = |entry: &Value| {
        let value = entry["value"].as_str().or(index.as_str()).unwrap();
        (entry["name"].as_str().unwrap().to_owned(), value.to_owned())
    };
    let mut env: BTreeMap<_, _> =
        pod["spec"]["containers"][0]["env"].as_array().unwrap().iter().map(variable).collect();
    env.extend(overrides.iter().map(|(name, value)| (name.to_string(), value.to_string())));
    let path = dir.path().to_owned();
    let node = move || {
        let mut command = command(&path);
        command.envs(&env);
        command
    };
    let said = text(&node().arg("check-config").output().unwrap());
    assert!(said.contains("configuration OK") && !said.contains("no effect"), "{said}");
    (dir, node)
}
