//! What the chart in `deploy/helm` renders. `kubernetes/real_brokers.rs` installs it.

#[cfg(target_os = "linux")]
mod addresses;
mod manifests;
mod parent;
mod preset;
mod store;

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use ciqadamq_tests::programs::{self, text};
use serde_json::{Deserializer, Value, json};
use tempfile::TempDir;

pub const CHART: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/helm");

/// Objects by `Kind/name`.
pub type Objects = BTreeMap<String, Value>;

#[test]
fn the_chart_passes_the_linter() {
    for values in [json!({}), every_option(), json!({"preset": "chat", "backendUrl": "http://backend"})] {
        let output = helm(&["lint", "--strict"], &values);
        assert!(output.status.success() && !text(&output).contains("funcMap"), "{}", text(&output));
    }
}

#[test]
fn nothing_is_public_by_default_and_plain_ports_only_on_request() {
    let objects = render(&json!({}));
    assert!(
        objects.values().all(|object| object["kind"] != "Ingress" && object["spec"]["type"].is_null()),
        "{objects:#?}"
    );

    let public_ports = |values: &Value| {
        let ports = render(values)["Service/ciqadamq-public"]["spec"]["ports"].clone();
        Value::from_iter(ports.as_array().unwrap().iter().map(|port| port["port"].clone()))
    };
    assert_eq!(public_ports(&every_option()), json!([8883, 8443]));
    assert_eq!(public_ports(&json!({"loadBalancer": {"enabled": true, "plainPorts": true}})), json!([1883, 8083]));
}

#[test]
fn a_mistake_in_the_values_is_refused_with_its_place() {
    for (values, expected) in [
        (json!({"replica": 3}), "'replica' not allowed"),
        (json!({"tls": {"enabled": true}}), "'enabled' not allowed"),
        (json!({"amqp": null}), "amqp'"),
        (json!({"tls": null}), "tls'"),
        (json!({"config": "cluster.raft_laddr = '0.0.0.0:6004'"}), "cluster.raft_laddr in config must be 0.0.0.0:6003"),
        (
            json!({"config": "mqtt.ws_addr = ''", "ingress": {"enabled": true, "host": "a"}}),
            "ingress needs the listener",
        ),
        (json!({"replicas": 2}), "must be one of 1, 3, 5"),
        (json!({"memory": "1.5Gi"}), "memory must be a whole number of Mi, Gi"),
        (json!({"memory": "255Mi"}), "memory must be at least 256Mi"),
        (json!({"volume": {"size": "500Mi"}}), "volume.size must be a whole number of Gi, Ti"),
        (json!({"volume": {"name": "secrets"}}), "/volume/name"),
        (json!({"image": {"repository": ""}}), "set image.repository"),
        (json!({"existingSecret": ""}), "each run would replace the tokens"),
        (json!({"loadBalancer": {"enabled": true}}), "loadBalancer needs tls.secretName"),
        (json!({"ingress": {"enabled": true}}), "ingress needs ingress.host"),
        (json!({"config": "[mqtt"}), "config is not valid TOML"),
        (json!({"config": "cluster.enabled = false"}), "remove cluster.enabled from config"),
        (json!({"config": "[api]\ntoken = 'secret'"}), "remove api.token from config"),
        (json!({"config": "api.read_token = 'secret'"}), "remove api.read_token from config"),
        (json!({"config": "api.tokens.shop.token = 'secret'"}), "the key api-token-shop of the Secret"),
        (json!({"config": "api.addr = '127.0.0.1:8090'"}), "api.addr in config must be 0.0.0.0:8090"),
        (json!({"preset": "iot"}), "must be one of '', 'chat'"),
        (json!({"preset": "chat", "memory": "255Mi"}), "memory must be at least 256Mi"),
        (json!({"image": {"tag": "2.7.0"}}), "needs an image of 2.8.0 or later"),
        (json!({"image": {"tag": "v2.6"}}), "needs an image of 2.8.0 or later"),
        (json!({"backendUrl": "http://backend"}), "backendUrl has no effect without a preset"),
        (json!({"preset": "chat", "backendUrl": "https://a/?key=1"}), "PRESET_BACKEND_URL in extraEnv"),
        (json!({"preset": "chat", "backendUrl": "https://user:word@a/"}), "PRESET_BACKEND_URL in extraEnv"),
        (json!({"config": "limits.memory_bytes = '8GB'"}), "remove limits.memory_bytes from config"),
        (json!({"config": "preset.name = 'chat'"}), "remove preset.name from config"),
    ] {
        let refusal = refusal(&values);
        assert!(refusal.contains(expected), "{values}: {refusal}");
    }
    let refusal = text(&helm(&["template", "2nd"], &json!({})));
    assert!(refusal.contains("the release's name must begin with a letter"), "{refusal}");
}

#[test]
fn a_number_may_be_text_and_a_tag_a_number() {
    let objects = render(&json!({"replicas": "5", "image": {"tag": 20261231}}));
    let spec = &objects["StatefulSet/ciqadamq"]["spec"];
    assert_eq!(spec["replicas"], 5);
    assert_eq!(spec["template"]["spec"]["containers"][0]["image"], "registry.example/ciqadamq:20261231");
    assert!(configuration(&objects).contains("5@ciqadamq-5."));
}

#[test]
fn the_brokers_and_the_jobs_get_their_own_labels_and_annotations() {
    let objects = render(&every_option());
    for (owner, name, sidecar) in [
        ("StatefulSet/ciqadamq", "ciqadamq-node", "true"),
        ("Job/ciqadamq-check", "ciqadamq-job", "false"),
        ("Job/ciqadamq-rollout", "ciqadamq-job", "false"),
    ] {
        let metadata = &objects[owner]["spec"]["template"]["metadata"];
        let labels =
            json!({"app.kubernetes.io/name": name, "app.kubernetes.io/instance": "ciqadamq", "sidecar": sidecar});
        assert_eq!(metadata["labels"], labels, "{owner}");
        assert_eq!(metadata["annotations"]["inject"], sidecar, "{owner}");
    }
}

#[test]
fn prometheus_gets_the_shipped_alerts_for_the_job_of_its_monitor() {
    let objects = render(&every_option());
    let endpoint = &objects["PodMonitor/ciqadamq"]["spec"]["podMetricsEndpoints"][0];
    assert_eq!(endpoint["relabelings"][0]["replacement"], "mqtt/ciqadamq");
    let rules = objects["PrometheusRule/ciqadamq"]["spec"]["groups"][0]["rules"].as_array().unwrap();
    assert_eq!(rules[0]["expr"], r#"up{job="mqtt/ciqadamq"} == 0 or changes(up{job="mqtt/ciqadamq"}[10m]) > 6"#);
    assert_eq!(rules.len(), include_str!("../../../../deploy/prometheus/alerts.yml").matches("- alert:").count());
    for rule in rules {
        assert_eq!(rule["labels"]["job"], "mqtt/ciqadamq", "{rule}");
        assert!(!rule["expr"].as_str().unwrap().contains(r#"job="ciqadamq"#), "{rule}");
        assert!(rule["labels"]["severity"].is_string(), "{rule}");
        for series in rule["expr"].as_str().unwrap().split("ciqadamq_").skip(1) {
            let matchers = series.trim_start_matches(|letter: char| letter.is_alphanumeric() || letter == '_');
            assert!(matchers.starts_with(r#"{job="mqtt/ciqadamq""#) && !matchers.contains("}{"), "{rule}");
        }
    }
}

#[test]
fn the_services_and_the_policy_follow_the_configured_listeners() {
    let objects = render(&json!({"config": include_str!("../../../../configs/rabbitmq.toml")}));
    let container = &objects["StatefulSet/ciqadamq"]["spec"]["template"]["spec"]["containers"][0];
    let has = |owner: &Value, port: Value| owner["ports"].as_array().unwrap().contains(&port);
    for (service, rule, name, port) in [
        ("Service/ciqadamq", 0, "websocket", 15675),
        ("Service/ciqadamq-amqp", 2, "amqp", 5672),
        ("Service/ciqadamq-amqp", 2, "management", 15672),
    ] {
        assert!(has(container, json!({"name": name, "containerPort": port})), "{name}");
        assert!(has(&objects[service]["spec"], json!({"name": name, "port": port, "targetPort": name})), "{name}");
        assert!(has(&objects["NetworkPolicy/ciqadamq"]["spec"]["ingress"][rule], json!({"port": name})), "{name}");
    }

    let objects = render(&json!({"config": "mqtt.ws_addr = ''\nrabbitmq.management_addr = '127.0.0.1:15672'"}));
    assert_eq!(objects["Service/ciqadamq"]["spec"]["ports"].as_array().unwrap().len(), 1);
    assert!(!objects.contains_key("Service/ciqadamq-amqp"));
}

#[test]
fn the_grace_period_covers_the_shutdown_delay() {
    for (value, delay) in [(Value::Null, 5), (json!(0), 0), (json!(30), 30)] {
        let objects = render(&json!({"shutdownDelaySecs": value}));
        let pod = &objects["StatefulSet/ciqadamq"]["spec"]["template"]["spec"];
        let variable = json!({"name": "SHUTDOWN_DELAY_SECS", "value": delay.to_string()});
        assert!(pod["containers"][0]["env"].as_array().unwrap().contains(&variable), "{pod}");
        assert_eq!(pod["terminationGracePeriodSeconds"], delay + 90);
    }
}

#[test]
fn the_jobs_take_little_of_a_quota_and_do_not_stay() {
    let objects = render(&json!({"memory": "12Gi", "cpuLimit": 4}));
    let limits = |owner: &str| {
        let containers = objects[owner]["spec"]["template"]["spec"]["containers"].as_array().unwrap();
        Value::from_iter(containers.iter().map(|container| container["resources"]["limits"].clone()))
    };
    assert_eq!(limits("StatefulSet/ciqadamq"), json!([{"cpu": "4", "memory": "12Gi"}]));
    for job in ["Job/ciqadamq-check", "Job/ciqadamq-rollout"] {
        assert_eq!(limits(job), json!([{"cpu": "250m", "memory": "128Mi"}]));
        assert!(objects[job]["spec"]["ttlSecondsAfterFinished"].is_u64());
    }
    assert_eq!(objects["Job/ciqadamq-check"]["spec"]["activeDeadlineSeconds"], 600);
}

#[test]
fn every_listener_on_all_addresses_serves_ipv6() {
    let mut values = every_option();
    values["config"] = include_str!("../../../../configs/rabbitmq.toml").into();
    let said = check_config(configuration(&render(&values)));
    assert!(!said.contains("0.0.0.0") && said.contains("[::]:15675"), "{said}");

    let objects = render(&json!({"config": "rabbitmq.management_addr = '127.0.0.1:15672'"}));
    assert!(configuration(&objects).contains("127.0.0.1:15672"));
}

#[test]
fn the_platform_may_choose_the_user_and_the_group() {
    let objects = render(&json!({"omitUserId": true}));
    let context = json!({"runAsNonRoot": true, "fsGroupChangePolicy": "OnRootMismatch", "seccompProfile": {"type": "RuntimeDefault"}});
    for owner in ["StatefulSet/ciqadamq", "Job/ciqadamq-check", "Job/ciqadamq-rollout"] {
        assert_eq!(objects[owner]["spec"]["template"]["spec"]["securityContext"], context, "{owner}");
        assert!(!objects[owner].to_string().contains("runAsUser"), "{owner}");
    }
}

#[test]
fn the_pods_prefer_different_zones() {
    let objects = render(&json!({}));
    let spec = &objects["StatefulSet/ciqadamq"]["spec"];
    let spread = json!([{"topologyKey": "topology.kubernetes.io/zone", "maxSkew": 1,
        "whenUnsatisfiable": "ScheduleAnyway", "labelSelector": spec["selector"]}]);
    assert_eq!(spec["template"]["spec"]["topologySpreadConstraints"], spread);
}

/// Helm reuses only the values of a successful revision, and `helm install` refuses the name of a failed one.
#[test]
fn the_manuals_commands_also_work_after_a_failed_revision() {
    let manual = fs::read_to_string(format!("{CHART}/../../docs/operating/helm.md")).unwrap();
    let commands = Vec::from_iter(manual.lines().filter(|line| line.starts_with("helm ")));
    assert!(!commands.is_empty());
    for command in commands {
        assert!(command.starts_with("helm upgrade --install ") && command.contains(" -f "), "{command}");
        assert!(!command.contains("reuse-values") && !command.contains("--set"), "{command}");
    }
}

fn every_option() -> Value {
    json!({
        "image": {"repository": "ciqadamq", "tag": "own", "pullSecrets": ["registry"]},
        "volume": {"storageClass": "fast"},
        "tls": {"secretName": "certificate"},
        "loadBalancer": {"enabled": true, "sourceRanges": ["192.0.2.0/24"], "annotations": {"a": "b"}},
        "ingress": {"enabled": true, "host": "*.mqtt.example", "className": "nginx", "tlsSecretName": "web", "annotations": {"a": "b"}},
        "amqp": {"enabled": true},
        "prometheus": {"enabled": true, "labels": {"release": "prometheus"}},
        "nodeSelector": {"pool": "mqtt"},
        "tolerations": [{"key": "mqtt", "operator": "Exists"}],
        "podLabels": {"sidecar": "true", "app.kubernetes.io/name": "other"},
        "podAnnotations": {"inject": "true"},
        "jobPodLabels": {"sidecar": "false", "app.kubernetes.io/name": "ciqadamq-node"},
        "jobPodAnnotations": {"inject": "false"},
        "extraEnv": [{"name": "RUST_LOG", "value": "warn"}],
        "extraVolumes": [{"name": "plugins", "configMap": {"name": "plugins"}}],
        "extraVolumeMounts": [{"name": "plugins", "mountPath": "/etc/plugins"}],
    })
}

/// Runs Helm on the chart, with the values that it needs without a cluster, and then these.
fn helm(args: &[&str], values: &Value) -> Output {
    helm_with(CHART, args, values)
}

pub fn helm_with(chart: &str, args: &[&str], values: &Value) -> Output {
    let dir = TempDir::new().unwrap();
    let needed = json!({"image": {"repository": "registry.example/ciqadamq"}, "existingSecret": "ciqadamq"});
    fs::write(dir.path().join("needed.json"), needed.to_string()).unwrap();
    fs::write(dir.path().join("values.json"), values.to_string()).unwrap();
    let mut helm = offline(programs::helm(), dir.path());
    helm.args(args).args([chart, "--namespace=mqtt", "--values=needed.json", "--values=values.json"]).output().unwrap()
}

#[track_caller]
fn render(values: &Value) -> Objects {
    let output = helm(&["template", "ciqadamq"], values);
    assert!(output.status.success(), "{values}: {}", text(&output));
    parse(&output.stdout)
}

#[track_caller]
fn refusal(values: &Value) -> String {
    let output = helm(&["template", "ciqadamq"], values);
    assert!(!output.status.success(), "{values} is accepted");
    text(&output)
}

pub fn parse(yaml: &[u8]) -> Objects {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("objects.yaml"), yaml).unwrap();
    let convert = ["patch", "--local", "--filename=objects.yaml", "--type=merge", "--patch={}", "--output=json"];
    let json = programs::output(kubectl(dir.path()).args(convert));
    let key = |object: &Value| format!("{}/{}", object["kind"], object["metadata"]["name"]).replace('"', "");
    Deserializer::from_str(&json).into_iter().map(Result::unwrap).map(|object| (key(&object), object)).collect()
}

fn kubectl(dir: &Path) -> Command {
    let own = programs::kubernetes_dir().map(|programs| Command::new(programs.join("kubectl")));
    offline(own.unwrap_or_else(|| programs::find("kubectl")), dir)
}

/// Hides the user's clusters from the command.
fn offline(mut command: Command, dir: &Path) -> Command {
    command.env_clear().env("HOME", dir).current_dir(dir);
    command
}

/// The text in a pod's volume `config`. It must be a part of the pod, so that an upgrade cannot change it.
pub fn configuration(objects: &Objects) -> &str {
    let pod = &objects["StatefulSet/ciqadamq"]["spec"]["template"];
    let file = json!({"path": "ciqadamq.toml", "fieldRef": {"fieldPath": "metadata.annotations['ciqadamq/config']"}});
    assert_eq!(pod["spec"]["volumes"][0], json!({"name": "config", "downwardAPI": {"items": [file]}}));
    pod["metadata"]["annotations"]["ciqadamq/config"].as_str().unwrap()
}

/// The output of `check-config --print` in pod 1.
#[track_caller]
fn check_config(config: &str) -> String {
    check_config_with(config, "")
}

#[track_caller]
fn check_config_with(config: &str, disk: &str) -> String {
    let dir = TempDir::new().unwrap();
    let certified = rcgen::generate_simple_self_signed(["mqtt.example".to_owned()]).unwrap();
    for (name, content) in [
        ("tls.crt", certified.cert.pem()),
        ("tls.key", certified.signing_key.serialize_pem()),
        ("config.toml", config.replace("/run/secrets/ciqadamq-tls/", "").replace("/var/lib/ciqadamq", "data")),
    ] {
        // Only the owner can read a temporary file, as a key requires.
        let file = tempfile::NamedTempFile::new_in(&dir).unwrap();
        fs::write(&file, content).unwrap();
        file.persist(dir.path().join(name)).unwrap();
    }
    let mut check = ciqadamq_tests::command(dir.path());
    check.envs([("NODE_ID", "1"), ("SECRETS_PROVIDER", "files"), ("SECRETS_DIR", "/run/secrets/ciqadamq")]);
    let output = check.env("LIMITS_DISK_BYTES", disk).args(["check-config", "--print"]).output().unwrap();
    assert!(output.status.success(), "{}", text(&output));
    text(&output)
}
