//! Stands in for the kubelets and the DNS of all machines. Each container is the real binary in namespaces of its own.
//!
//! A pod gets a new address at each start. For the test's clients, a broker's pod also has a fixed one.

mod containers;
mod volumes;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{env, iter};

use ciqadamq_tests::programs::run;
use ciqadamq_tests::request;
use serde_json::{Value, json};
use tempfile::TempDir;

use self::containers::Containers;
use super::control_plane::ControlPlane;
use super::{is_serving, is_terminating};

/// A name in the API server's certificate. Some providers give the pods a name instead of an address.
const API_SERVER_NAME: &str = "kubernetes.default.svc";
/// The test's address on the pods' network.
pub const HOST: Ipv4Addr = Ipv4Addr::new(10, 84, 0, 254);
const TICK: Duration = Duration::from_millis(500);

pub struct Kubelet {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
}

struct Shared {
    dir: TempDir,
    proxy: SocketAddr,
    api_server: SocketAddr,
    ca_file: PathBuf,
    fewest_ready: AtomicUsize,
    is_stopped: AtomicBool,
}

/// Creates the pods' network in the namespace of this thread.
pub fn create_network() {
    run("ip", "link add name pods address 02:00:00:00:ff:ff type bridge");
    run("ip", &format!("address add {HOST}/16 dev pods"));
    run("ip", "link set dev pods up");
}

/// The address of the broker's pod with this ordinal.
pub fn fixed_address(ordinal: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 84, 0, ordinal)
}

impl Kubelet {
    pub fn start(plane: &mut ControlPlane) -> Self {
        let dir = TempDir::new().unwrap();
        ["bin", "logs", "names"].iter().for_each(|name| fs::create_dir(dir.path().join(name)).unwrap());
        fs::write(dir.path().join("bin/kubectl"), include_str!("kubelet/kubectl")).unwrap();
        fs::set_permissions(dir.path().join("bin/kubectl"), Permissions::from_mode(0o755)).unwrap();
        let shared = Arc::new(Shared {
            dir,
            proxy: plane.start_proxy(),
            api_server: plane.api,
            ca_file: plane.ca_file(),
            fewest_ready: AtomicUsize::new(0),
            is_stopped: AtomicBool::new(false),
        });
        let for_thread = shared.clone();
        Self { shared, thread: Some(thread::spawn(move || for_thread.run())) }
    }

    /// Lets the command use `kubectl -n mqtt exec`.
    pub fn allow_exec(&self, command: &mut Command) {
        let path = command.get_envs().find(|(name, _)| *name == "PATH").unwrap().1.unwrap();
        let path = env::join_paths(iter::once(self.shared.path("bin")).chain(env::split_paths(path))).unwrap();
        command.env("PATH", path);
    }

    /// The lowest number of ready broker pods since the last call.
    pub fn take_fewest_ready(&self) -> usize {
        assert!(!self.thread.as_ref().unwrap().is_finished(), "the kubelet failed; see its panic above");
        self.shared.fewest_ready.swap(usize::MAX, Relaxed)
    }

    /// The output of a job's pods since the last call.
    pub fn take_log(&self, job: &str) -> String {
        let path = self.shared.path(format!("logs/{job}"));
        let log = fs::read_to_string(&path).unwrap_or_default();
        fs::write(path, "").unwrap();
        log
    }

    /// Updates the files of a running pod's Secrets and ConfigMaps.
    pub fn refresh_volumes(&self, pod: &str) {
        volumes::prepare(&self.shared, &self.shared.get(&format!("pods/{pod}")));
    }
}

impl Drop for Kubelet {
    fn drop(&mut self) {
        self.shared.is_stopped.store(true, Relaxed);
        // The thread has printed its own panic.
        self.thread.take().unwrap().join().ok();
        if thread::panicking() {
            for path in fs::read_dir(self.shared.path("logs")).unwrap().map(|entry| entry.unwrap().path()) {
                let log = fs::read_to_string(&path).unwrap_or_default();
                let lines: Vec<_> = log.lines().collect();
                eprintln!("== {}\n{}", path.display(), lines[lines.len().saturating_sub(40)..].join("\n"));
            }
        }
    }
}

impl Shared {
    fn run(&self) {
        let mut running = BTreeMap::<String, Containers>::new();
        let mut addresses = 1..u8::MAX;
        while !self.is_stopped.load(Relaxed) {
            let pods = self.get("pods");
            let pods = items(&pods["items"]);
            let is_ready_broker = |pod: &&Value| is_serving(pod) && ordinal(pod).is_some();
            self.fewest_ready.fetch_min(pods.iter().filter(is_ready_broker).count(), Relaxed);
            self.publish_names(pods);
            for pod in pods.iter().filter(|pod| pod["spec"]["nodeName"].is_string()) {
                let (uid, path) = (string(&pod["metadata"]["uid"]), format!("pods/{}", name(pod)));
                if is_terminating(pod) {
                    if running.get_mut(uid).is_none_or(|containers| containers.stop(pod)) {
                        running.remove(uid);
                        self.call("DELETE", &path, &json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}));
                    }
                    continue;
                }
                let containers =
                    running.entry(uid.into()).or_insert_with(|| Containers::start(self, pod, &mut addresses));
                if let Some(status) = containers.changed_status(pod) {
                    self.call("PATCH", &format!("{path}/status"), &json!({"metadata": {"uid": uid}, "status": status}));
                }
            }
            thread::sleep(TICK);
        }
    }

    /// Writes the pods' `/etc/hosts`. The name of an ordinary service leads straight to one of its ready pods.
    fn publish_names(&self, pods: &[Value]) {
        let mut hosts = format!("127.0.0.1 localhost\n{} {API_SERVER_NAME}\n", self.api_server.ip());
        for service in items(&self.get("services")["items"]) {
            let spec = &service["spec"];
            let selector = spec["selector"].as_object().unwrap();
            let selected = pods.iter().filter(|pod| {
                let has_labels = selector.iter().all(|(label, value)| pod["metadata"]["labels"][label] == *value);
                has_labels && (is_serving(pod) || spec["publishNotReadyAddresses"] == true)
            });
            for pod in selected {
                let Some(address) = pod["status"]["podIP"].as_str() else { continue };
                if spec["clusterIP"] != "None" {
                    hosts += &format!("{address} {}\n", name(service));
                } else if pod["spec"]["subdomain"] == name(service) {
                    hosts += &format!("{address} {}.{}\n", name(pod), name(service));
                }
            }
        }
        volumes::replace(&self.path("names/hosts"), hosts.as_bytes(), 0o444, 0);
    }

    fn path(&self, name: impl AsRef<Path>) -> PathBuf {
        self.dir.path().join(name)
    }

    fn get(&self, path: &str) -> Value {
        self.call("GET", path, &Value::Null)
    }

    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let kind = if method == "PATCH" { "application/strategic-merge-patch+json" } else { "application/json" };
        let body = (!body.is_null()).then(|| body.to_string().into_bytes());
        let path = format!("/api/v1/namespaces/mqtt/{path}");
        let response = request(self.proxy, method, &path, &[("Content-Type", kind)], body.as_deref()).unwrap();
        // A pod may have gone since it was listed.
        let is_outdated = matches!(method, "PATCH" | "DELETE") && matches!(response.status, 404 | 409);
        assert!(response.status < 300 || is_outdated, "{method} {path}: {}", response.text());
        response.json()
    }
}

fn ordinal(pod: &Value) -> Option<u8> {
    pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"].as_str()?.parse().ok()
}

fn name(object: &Value) -> &str {
    string(&object["metadata"]["name"])
}

#[track_caller]
fn string(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map(Vec::as_slice).unwrap_or_default()
}
