//! A real Kubernetes control plane on local ports. Its machines exist only as objects, and the test is their kubelet.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use std::{env, thread};

use ciqadamq_tests::programs::{self, text};
use ciqadamq_tests::{eventually_within, free_addresses, random_token};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The controllers are slow on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(120);

pub struct ControlPlane {
    pub api: SocketAddr,
    pub token: String,
    dir: TempDir,
    servers: Vec<(&'static str, Child)>,
}

impl ControlPlane {
    pub fn start() -> Self {
        Self::start_with(Ipv4Addr::LOCALHOST, &[])
    }

    /// Starts the API server at this address, and these further controllers.
    pub fn start_with(ip: Ipv4Addr, more_controllers: &[&str]) -> Self {
        let [mut api, store, store_peer] = free_addresses();
        api.set_ip(ip.into());
        let mut plane = Self { api, token: random_token(), dir: TempDir::new().unwrap(), servers: Vec::new() };
        let key = rcgen::KeyPair::generate().unwrap();
        let config = json!({
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {
                "server": format!("https://{api}"), "certificate-authority": plane.ca_file()}}],
            "users": [{"name": "test", "user": {"token": plane.token}}],
            "apiVersion": "v1", "kind": "Config",
        });
        for (name, content) in [
            ("accounts.key", key.serialize_pem()),
            ("accounts.pub", key.public_key_pem()),
            ("tokens.csv", format!("{},admin,admin,system:masters\n", plane.token)),
            ("kubeconfig", config.to_string()),
        ] {
            fs::write(plane.dir.path().join(name), content).unwrap();
        }
        plane.spawn(
            "etcd",
            &format!(
                "--unsafe-no-fsync --listen-client-urls=http://{store} --advertise-client-urls=http://{store} \
                 --listen-peer-urls=http://{store_peer} --initial-advertise-peer-urls=http://{store_peer} \
                 --initial-cluster=default=http://{store_peer}"
            ),
        );
        plane.spawn(
            "kube-apiserver",
            &format!(
                "--etcd-servers=http://{store} --bind-address={0} --advertise-address={0} --secure-port={1} \
                 --endpoint-reconciler-type=none --cert-dir=. --token-auth-file=tokens.csv --authorization-mode=RBAC \
                 --service-account-issuer=https://{api} --service-account-key-file=accounts.pub \
                 --service-account-signing-key-file=accounts.key --disable-admission-plugins=TaintNodesByCondition",
                api.ip(),
                api.port()
            ),
        );
        let is_up = || plane.kubectl().args(["get", "--raw=/readyz"]).output().unwrap().status.success();
        eventually_within(PATIENCE, "the API server is ready", || is_up().then_some(()));
        let common = "--kubeconfig=kubeconfig --secure-port=0 --leader-elect=false";
        let controllers = ["statefulset", "disruption", "serviceaccount", "persistentvolume-binder"];
        let controllers = [&controllers, more_controllers].concat().join(",");
        plane.spawn("kube-controller-manager", &format!("{common} --controllers={controllers}"));
        plane.spawn("kube-scheduler", common);
        plane
    }

    /// Offers the API over plain HTTP, which costs far less than a `kubectl` for each request.
    #[cfg(target_os = "linux")]
    pub fn start_proxy(&mut self) -> SocketAddr {
        let [addr] = free_addresses();
        self.spawn("kubectl", &format!("proxy --port={}", addr.port()));
        eventually_within(PATIENCE, "the proxy listens", || std::net::TcpStream::connect(addr).ok());
        addr
    }

    pub fn ca_file(&self) -> PathBuf {
        self.dir.path().join("apiserver.crt")
    }

    /// A command that finds `kubectl` and reaches only this control plane.
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let path = env::split_paths(&env::var_os("PATH").unwrap()).collect::<Vec<_>>();
        let path = env::join_paths(programs::kubernetes_dir().into_iter().chain(path)).unwrap();
        let mut command = Command::new(program.as_ref());
        command.env_clear().env("PATH", path).env("HOME", self.dir.path()).current_dir(&self.dir);
        command.env("KUBECONFIG", self.dir.path().join("kubeconfig"));
        command
    }

    /// Runs `kubectl` with this standard input, and returns its output.
    #[track_caller]
    pub fn run(&self, args: &[&str], input: &str) -> String {
        let mut command = self.kubectl();
        command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success(), "kubectl {args:?}: {}", text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    #[track_caller]
    pub fn get(&self, what: &str) -> Value {
        serde_json::from_str(&self.run(&["get", "-n", "mqtt", "-o", "json", what], "")).unwrap()
    }

    /// Adds a machine with room for all pods.
    pub fn add_machine(&self, number: u8) {
        let name = format!("machine-{number}");
        let resources = json!({"cpu": "8", "memory": "32Gi", "pods": "10"});
        let node = json!({"apiVersion": "v1", "kind": "Node",
            "metadata": {"name": name, "labels": {"kubernetes.io/hostname": name}},
            "status": {"capacity": resources, "allocatable": resources}});
        self.run(&["create", "-f", "-"], &node.to_string());
    }

    pub fn add_volume(&self, number: u8) {
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": format!("volume-{number}")},
            "spec": {"capacity": {"storage": "20Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}});
        self.run(&["create", "-f", "-"], &volume.to_string());
    }

    /// Reports a pod as running. A ready one has been so for longer than `minReadySeconds`.
    pub fn set_ready(&self, pod: &str, is_ready: bool) {
        let condition = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" },
            "lastTransitionTime": "2020-01-01T00:00:00Z"});
        let patch = json!({"status": {"phase": "Running", "conditions": [condition]}}).to_string();
        self.run(&["patch", "-n", "mqtt", "pod", pod, "--subresource=status", "-p", &patch], "");
    }

    /// Reports that the containers of a terminating pod have ended.
    pub fn finish_termination(&self, pod: &str) {
        self.run(&["delete", "-n", "mqtt", "pod", pod, "--force", "--grace-period=0", "--wait=false"], "");
    }

    fn kubectl(&self) -> Command {
        self.command("kubectl")
    }

    fn spawn(&mut self, program: &'static str, args: &str) {
        let log = File::create(self.dir.path().join(format!("{program}.log"))).unwrap();
        let mut command = self.command(program);
        command.args(args.split_whitespace()).stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let child = command.spawn().unwrap_or_else(|error| panic!("this test needs `{program}`: {error}"));
        self.servers.push((program, child));
    }
}

impl Drop for ControlPlane {
    fn drop(&mut self) {
        for (program, child) in self.servers.iter_mut().rev() {
            child.kill().ok();
            child.wait().ok();
            if thread::panicking() {
                let log = fs::read_to_string(self.dir.path().join(format!("{program}.log"))).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                eprintln!("== {program}\n{}", lines[lines.len().saturating_sub(15)..].join("\n"));
            }
        }
    }
}
