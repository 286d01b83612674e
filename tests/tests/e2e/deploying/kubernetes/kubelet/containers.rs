//! The processes of one pod, and its readiness probe.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use ciqadamq_tests::{Signal, command, programs, request};
use serde_json::{Value, json};

use super::{API_SERVER_NAME, Shared, fixed_address, items, name, ordinal, string, volumes};

pub(super) struct Containers {
    processes: Vec<Child>,
    address: Ipv4Addr,
    probed: Instant,
    failed_probes: u64,
    is_ready: bool,
    stopping_since: Option<Instant>,
    /// The phase and the readiness that the API server has.
    reported: Option<(&'static str, bool)>,
}

impl Containers {
    /// Each container takes a number from `addresses`. The first has the pod's address.
    pub fn start(kubelet: &Shared, pod: &Value, addresses: &mut Range<u8>) -> Self {
        let dir = kubelet.path("pods").join(name(pod));
        if dir.exists() {
            fs::remove_dir_all(&dir).unwrap();
        }
        let volumes = volumes::prepare(kubelet, pod);
        let address = address(addresses.start);
        let start = |container| spawn(kubelet, pod, container, &volumes, addresses.next().unwrap());
        let processes: Vec<_> = items(&pod["spec"]["containers"]).iter().map(start).collect();
        fs::write(dir.join("pid"), processes[0].id().to_string()).unwrap();
        let probed = Instant::now();
        Self { processes, address, probed, failed_probes: 0, is_ready: false, stopping_since: None, reported: None }
    }

    /// Asks the processes to end, and returns whether they have or their grace period is over. A drop kills them.
    pub fn stop(&mut self, pod: &Value) -> bool {
        let mut have_ended = true;
        for process in &mut self.processes {
            let runs = process.try_wait().unwrap().is_none();
            if runs && self.stopping_since.is_none() {
                Signal::Term.send(process.id());
            }
            have_ended &= !runs;
        }
        let grace = Duration::from_secs(pod["metadata"]["deletionGracePeriodSeconds"].as_u64().unwrap());
        have_ended || self.stopping_since.get_or_insert_with(Instant::now).elapsed() > grace
    }

    /// The pod's status, if it has changed since the last call.
    pub fn changed_status(&mut self, pod: &Value) -> Option<Value> {
        let exits: Option<Vec<_>> = self.processes.iter_mut().map(|process| process.try_wait().unwrap()).collect();
        assert!(exits.is_none() || pod["spec"]["restartPolicy"] == "Never", "{} has ended: {exits:?}", name(pod));
        let phase = match exits {
            None => "Running",
            Some(exits) if exits.iter().all(|exit| exit.success()) => "Succeeded",
            Some(_) => "Failed",
        };
        self.probe(&pod["spec"]["containers"][0]);
        let state = (phase, self.is_ready);
        (self.reported.replace(state) != Some(state)).then(|| {
            let now = programs::output(programs::find("date").args(["-u", "+%FT%TZ"]));
            let status = if self.is_ready { "True" } else { "False" };
            let condition = json!({"type": "Ready", "status": status, "lastTransitionTime": now.trim()});
            json!({"phase": phase, "podIP": self.address.to_string(), "conditions": [condition]})
        })
    }

    fn probe(&mut self, container: &Value) {
        let probe = &container["readinessProbe"];
        let period = probe["periodSeconds"].as_u64().map(Duration::from_secs);
        if period.is_none_or(|period| self.probed.elapsed() < period) {
            return;
        }
        self.probed = Instant::now();
        let port = items(&container["ports"]).iter().find(|port| port["name"] == probe["httpGet"]["port"]).unwrap();
        let port = port["containerPort"].as_u64().unwrap() as u16;
        let response = request((self.address, port).into(), "GET", string(&probe["httpGet"]["path"]), &[], None);
        if response.is_ok_and(|response| response.status == 200) {
            (self.failed_probes, self.is_ready) = (0, true);
        } else {
            self.failed_probes += 1;
            self.is_ready &= self.failed_probes < probe["failureThreshold"].as_u64().unwrap();
        }
    }
}

impl Drop for Containers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            // The process may have ended already.
            process.kill().ok();
            process.wait().ok();
        }
        // Closing sockets keep the namespace alive, which would take the packets of a successor with the same hardware
        // address. Without such sockets the link is gone already.
        let link = format!("pod{}", self.address.octets()[3]);
        programs::find("ip").args(["link", "delete", &link]).output().ok();
    }
}

fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 84, 1, number)
}

fn spawn(kubelet: &Shared, pod: &Value, container: &Value, volumes: &BTreeMap<String, PathBuf>, number: u8) -> Child {
    let root = kubelet.path("pods").join(name(pod)).join(string(&container["name"]));
    let host_network = Path::new("/proc").join(fs::read_link("/proc/thread-self").unwrap()).join("ns/net");
    // The fixed address keeps its hardware address, because the clients' machine remembers that.
    let (mac, addresses) = match ordinal(pod) {
        Some(ordinal) => {
            (format!("02:00:00:00:00:{ordinal:02x}"), format!("{} {}", address(number), fixed_address(ordinal)))
        }
        None => (format!("02:00:00:00:01:{number:02x}"), address(number).to_string()),
    };
    let mut mounts = format!("{}:/names:ro", kubelet.path("names").display());
    for mount in items(&container["volumeMounts"]) {
        let access = if mount["readOnly"] == true { "ro" } else { "rw" };
        mounts += &format!(" {}:{}:{access}", volumes[string(&mount["name"])].display(), string(&mount["mountPath"]));
    }
    let port = kubelet.api_server.port();
    let mut variables = format!("KUBERNETES_SERVICE_HOST={API_SERVER_NAME} KUBERNETES_SERVICE_PORT={port}");
    for variable in items(&container["env"]) {
        let field = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
        let label = field.map(|field| &pod["metadata"]["labels"][field.split('\'').nth(1).unwrap()]);
        variables += &format!(" {}={}", string(&variable["name"]), string(label.unwrap_or(&variable["value"])));
    }
    let user = pod["spec"]["securityContext"]["runAsUser"].to_string();
    let owner = pod["metadata"]["labels"]["job-name"].as_str().unwrap_or(name(pod));
    let log = File::options().create(true).append(true).open(kubelet.path("logs").join(owner)).unwrap();

    let mut unshare = programs::find("unshare");
    unshare.args(["--net", "--mount", "sh", "-c", include_str!("container.sh"), "container.sh"]);
    unshare.arg(&root).arg(command(&root).get_program()).arg(host_network);
    unshare.args([format!("pod{number}"), mac, addresses, user, mounts, variables]);
    unshare.args(items(&container["args"]).iter().map(string));
    unshare.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap()
}
