//! A Kubernetes cluster whose pods run, and its operator's tools.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_tests::programs::{self, text};
use ciqadamq_tests::{Broker, Traffic, Version, eventually_within, random_token};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use crate::deploying::helm::CHART;
use crate::deploying::kubernetes::control_plane::{ControlPlane, PATIENCE};
use crate::deploying::kubernetes::kubelet::{self, Kubelet, fixed_address};
use crate::deploying::kubernetes::{is_serving, pods};

pub struct Site {
    // The kubelet stops first, because it needs the control plane.
    pub kubelet: Kubelet,
    pub plane: ControlPlane,
}

impl Site {
    /// Call it in a network namespace of the test's own.
    pub fn start() -> Self {
        kubelet::create_network();
        let mut plane = ControlPlane::start_with(kubelet::HOST, &["job", "garbagecollector", "pvc-protection"]);
        plane.run(&["create", "namespace", "mqtt"], "");
        plane.run(&["label", "namespace", "mqtt", "pod-security.kubernetes.io/enforce=restricted"], "");
        for number in 1..=7 {
            plane.add_machine(number);
            plane.add_volume(number);
        }
        Self { kubelet: Kubelet::start(&mut plane), plane }
    }

    /// Installs or upgrades the chart.
    pub fn upgrade(&self, values: &Value) -> Result<String, String> {
        self.upgrade_with(&["--wait"], values)
    }

    pub fn upgrade_with(&self, options: &[&str], values: &Value) -> Result<String, String> {
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, values.to_string()).unwrap();
        let args = ["upgrade", "--install", "ciqadamq", CHART, "--values", file.path().to_str().unwrap()];
        self.helm(&[&args, options].concat())
    }

    /// Returns the output of Helm and of the chart's jobs.
    pub fn helm(&self, args: &[&str]) -> Result<String, String> {
        let result = outcome(self.plane.command(programs::helm().get_program()).args(["-n", "mqtt"]).args(args));
        let (check, rollout) = (self.kubelet.take_log("ciqadamq-check"), self.kubelet.take_log("ciqadamq-rollout"));
        rollout.lines().filter(|line| !line.starts_with("waiting")).for_each(|line| println!("  {line}"));
        let with_jobs = |said: String| format!("{said}{check}{rollout}");
        result.map(with_jobs).map_err(with_jobs)
    }

    pub fn shell(&self, line: &str) -> Result<String, String> {
        let mut shell = self.plane.command("sh");
        self.kubelet.allow_exec(&mut shell);
        outcome(shell.args(["-c", line]))
    }

    /// Runs the commands in `advice` that contain these words.
    pub fn follow(&self, advice: &str, words: &str) {
        let commands: Vec<_> =
            advice.lines().filter(|line| line.starts_with("  kubectl") && line.contains(words)).collect();
        assert!(!commands.is_empty(), "{advice}");
        for command in commands {
            self.shell(command).unwrap();
        }
    }

    pub fn secret(&self) -> Value {
        self.plane.get("secret/ciqadamq")["data"].take()
    }

    /// The first nodes, with the token that the Secret has now.
    pub fn nodes(&self, count: u8) -> Vec<Broker> {
        let token = String::from_utf8(STANDARD.decode(self.secret()["api-token"].as_str().unwrap()).unwrap()).unwrap();
        let addresses = |ordinal| [1883, 8083, 8090].map(|port| SocketAddr::from((fixed_address(ordinal), port)));
        (1..=count).map(|ordinal| Broker::external(addresses(ordinal), &token)).collect()
    }

    /// Checks that this many pods are ready and vote, and that each forwards a message for a clean session to the last.
    pub fn check_members(&self, count: u8) {
        eventually_within(PATIENCE, "all pods are ready", || {
            (pods(&self.plane).values().filter(|pod| is_serving(pod)).count() == usize::from(count)).then_some(())
        });
        let nodes = self.nodes(count);
        let view = nodes[0].rest.get("/api/v1/cluster").json();
        for log in ["users", "sessions"] {
            assert_eq!(view["nodes"][0]["rafts"][log]["voters"], json!(Vec::from_iter(1..=count)), "{view}");
        }
        let account = nodes[0].superuser(&random_token());
        let mut subscriber = nodes.last().unwrap().client(&account, Version::V5, "subscriber");
        assert_eq!(subscriber.try_subscribe(&[("members", 0)]), [0]);
        for node in &nodes {
            let mut publisher = node.client(&account, Version::V5, "publisher");
            publisher.publish_ok("members", "hello", 0);
            subscriber.expect("members", "hello");
        }
    }

    /// Checks that messages flow, and that enough pods were ready at all times since the last step.
    pub fn check_step(&self, what: &str, ready_min: usize, traffic: &Traffic) {
        traffic.wait_progress();
        let fewest = self.kubelet.take_fewest_ready();
        assert!(fewest >= ready_min, "{what}: only {fewest} pods were ready");
        println!("{what}: at least {fewest} pods were ready, and messages flow");
    }
}

fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.output().unwrap();
    if output.status.success() { Ok(text(&output)) } else { Err(text(&output)) }
}
