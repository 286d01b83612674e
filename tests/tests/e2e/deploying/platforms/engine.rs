//! Plays `docker compose` for the manual's commands. The real Compose renders the project, and the nodes and HAProxy run.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_tests::{Broker, Haproxy, eventually_within, programs};
use serde_json::Value;

use super::SECRETS;
use super::compose::{Project, container};
use super::machine::{HAPROXY, HOST, Machine, Node, address, listeners};
use super::shell::{self, Reply};

const START: Duration = Duration::from_secs(120);

/// One host's containers and volumes.
pub struct Engine<'a> {
    /// The services that commands have started or stopped, in that order.
    pub changed: Vec<String>,
    /// Each running service, with the description from which it was started.
    running: BTreeMap<String, (Value, Process)>,
    volumes: BTreeMap<String, PathBuf>,
    machine: &'a Machine,
    pub project: Project,
}

enum Process {
    Node(Box<Node>),
    Haproxy(Haproxy),
    /// A service of the operator's, whose image the test lacks.
    Other,
}

impl<'a> Engine<'a> {
    pub fn new(machine: &'a Machine, project: Project) -> Self {
        Self { changed: Vec::new(), running: BTreeMap::new(), volumes: BTreeMap::new(), machine, project }
    }

    /// Starts all services, and waits for the nodes.
    pub fn started(machine: &'a Machine, project: Project) -> Self {
        let mut engine = Self::new(machine, project);
        engine.shell("docker compose up -d").unwrap();
        engine.ready_nodes();
        engine.changed.clear();
        engine
    }

    /// Runs the commands in the project's directory, which is also the operator's home.
    pub fn shell(&mut self, commands: &str) -> Result<String, String> {
        let home = self.project.path("");
        let mut bash = programs::find("bash");
        bash.args(["-c", commands]).env_clear().env("HOME", &home).current_dir(&home);
        shell::run(bash, &["docker"], |call| self.compose(&call.words[2..]))
    }

    #[track_caller]
    pub fn ready_nodes(&self) -> [Broker; 3] {
        let token = fs::read_to_string(self.project.path("secrets/api-token")).unwrap_or(SECRETS[0].2.into());
        let nodes = [1, 2, 3].map(|id| Broker::external(listeners(id), token.trim()));
        eventually_within(START, "all nodes are ready", || nodes.iter().all(Broker::is_ready).then_some(()));
        nodes
    }

    /// The directory of a named volume, which is created at its first use.
    pub fn volume(&mut self, name: &str) -> PathBuf {
        self.volumes.entry(name.into()).or_insert_with(|| self.machine.volume()).clone()
    }

    pub fn node(&mut self, name: &str) -> &mut Node {
        let Some((_, Process::Node(node))) = self.running.get_mut(name) else { panic!("{name} does not run") };
        node
    }

    pub fn haproxy(&self) -> &Haproxy {
        let Some((_, Process::Haproxy(haproxy))) = self.running.get("haproxy") else { panic!("HAProxy does not run") };
        haproxy
    }

    fn compose(&mut self, words: &[&str]) -> Reply {
        match words {
            ["version" | "build"] => Reply::Success,
            ["up", "-d", "--no-deps", names @ ..] => self.up(names),
            ["up", "-d"] | ["up", "-d", "--build"] => {
                let services = self.project.services();
                self.up(&Vec::from_iter(services.as_object().unwrap().keys().map(String::as_str)))
            }
            ["stop", names @ ..] if !names.is_empty() => {
                names.iter().for_each(|name| self.stop(name));
                Reply::Success
            }
            ["run", "--rm", "--no-deps", "-T", "--entrypoint", program, name, args @ ..] => {
                self.run(name, program, args)
            }
            ["run", "--rm", "--no-deps", "-T", name, args @ ..] | ["run", "--rm", "--no-deps", name, args @ ..] => {
                self.run(name, "ciqadamq", args)
            }
            ["exec", "-T", name, command @ ..] => self.exec(name, command),
            _ => panic!("the test does not know `docker compose {}`", words.join(" ")),
        }
    }

    /// Like Compose, this replaces a container only if its description has changed.
    fn up(&mut self, names: &[&str]) -> Reply {
        let services = self.project.services();
        for &name in names {
            let service = &services[name];
            if self.running.get(name).is_some_and(|(started_from, _)| started_from == service) {
                continue;
            }
            self.stop(name);
            let process = if let Some(id) = name.strip_prefix("node") {
                let volume = self.data_volume(service);
                Process::Node(Box::new(self.machine.start(&container(service), id.parse().unwrap(), &volume)))
            } else if service["entrypoint"][0] == "haproxy" {
                Process::Haproxy(self.start_haproxy(service))
            } else {
                Process::Other
            };
            self.running.insert(name.into(), (service.clone(), process));
            self.changed.push(name.into());
        }
        Reply::Success
    }

    fn stop(&mut self, name: &str) {
        let Some((_, process)) = self.running.remove(name) else { return };
        self.changed.push(name.into());
        if let Process::Node(node) = process {
            node.stop();
        }
    }

    fn run(&mut self, name: &str, program: &str, args: &[&str]) -> Reply {
        let service = &self.project.services()[name];
        let volume = self.data_volume(service);
        Reply::Run(self.machine.one_off(&container(service), &volume, program, args))
    }

    fn exec(&self, name: &str, words: &[&str]) -> Reply {
        match self.running.get(name) {
            Some((_, Process::Node(node))) => Reply::Run(node.enter(words)),
            Some((_, Process::Haproxy(_))) => {
                let mut command = programs::find(words[0]);
                command.args(&words[1..]).env("ADMIN_SOCKET", self.project.path("admin.sock"));
                Reply::Run(command)
            }
            _ => Reply::Failure("the service is not running"),
        }
    }

    fn data_volume(&mut self, service: &Value) -> PathBuf {
        let mut volumes = service["volumes"].as_array().unwrap().iter();
        let data = volumes.find(|volume| volume["target"] == "/var/lib/ciqadamq").unwrap();
        self.volume(data["source"].as_str().unwrap())
    }

    /// HAProxy runs on the host, so it gets the host's paths.
    fn start_haproxy(&self, service: &Value) -> Haproxy {
        let mount = &service["volumes"][0];
        let on_host = |path: &Value| {
            path.as_str().unwrap().replace(mount["target"].as_str().unwrap(), mount["source"].as_str().unwrap())
        };
        let mut variables: BTreeMap<&str, String> = BTreeMap::new();
        for (name, value) in service["environment"].as_object().unwrap() {
            variables.insert(name, on_host(value));
        }
        variables.insert("ADMIN_SOCKET", self.project.path("admin.sock").display().to_string());

        let file = on_host(service["entrypoint"].as_array().unwrap().last().unwrap());
        let config = with_addresses(&fs::read_to_string(file).unwrap());
        let config = format!("global\n stats socket /run/haproxy/admin.sock\n{config}");
        Haproxy::start(&config, &Vec::from_iter(variables.iter().map(|(name, value)| (*name, value.as_str()))))
    }
}

/// A shipped configuration of HAProxy, with addresses in place of Docker's names.
pub fn with_addresses(config: &str) -> String {
    let mut config = config.replace("host.docker.internal", &HOST.to_string());
    for id in 1..=3 {
        config = config.replace(&format!("node{id}:"), &format!("{}:", address(id)));
    }
    config = config.replace("send-proxy-v2", &format!("send-proxy-v2 source {HAPROXY}"));
    config.replace("fd-hard-limit 250000", "maxconn 100")
}
