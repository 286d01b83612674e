//! Buildah containers in network namespaces of their own, on one bridge. Buildah itself has no networks.

use std::fs::File;
use std::path::Path;
use std::process::{self, Child, Command, Stdio};

use anyhow::Context as _;

use super::Engine;
use crate::cargo::{is_there, output};

/// The network of `deploy/docker-compose.yml`. It exists only inside the namespaces.
const NETWORK: &str = "10.83.0";
/// The last byte of the address of the clients.
const CLIENTS: u8 = 100;
const BINARY: &str = "/usr/local/bin/ciqadamq";

/// Dropping this ends all processes, and removes the containers and the namespaces.
pub(super) struct Hosts {
    namespaces: Vec<String>,
    containers: Vec<String>,
    brokers: Vec<Child>,
}

impl Hosts {
    /// Creates a namespace for the clients, and the hosts `node1` to `nodeN`.
    ///
    /// Each host has a second container for commands, because `buildah run` removes the mounts of other runs in its own.
    pub(super) fn create(image: &str, nodes: u8) -> anyhow::Result<Self> {
        let mut hosts = Self { namespaces: Vec::new(), containers: Vec::new(), brokers: Vec::new() };
        let hub = hosts.add_namespace(CLIENTS)?;
        ip(&format!("-n {hub} link add hub type bridge"))?;
        ip(&format!("-n {hub} address add {}/24 dev hub", Self::address(CLIENTS)))?;
        ip(&format!("-n {hub} link set hub up"))?;
        for node in 1..=nodes {
            let name = hosts.add_namespace(node)?;
            ip(&format!("-n {hub} link add node{node} type veth peer name eth0 netns {name}"))?;
            ip(&format!("-n {hub} link set node{node} master hub up"))?;
            ip(&format!("-n {name} address add {}/24 dev eth0", Self::address(node)))?;
            ip(&format!("-n {name} link set eth0 up"))?;
            for container in [name, command_container(node)] {
                let mut create = Engine::Buildah.command();
                create.args(["from", "--pull-never", "--name", &container]);
                create.args((1..=nodes).map(|other| format!("--add-host=node{other}:{}", Self::address(other))));
                output(create.arg(image))?;
                hosts.containers.push(container);
            }
        }
        Ok(hosts)
    }

    pub(super) fn address(node: u8) -> String {
        format!("{NETWORK}.{node}")
    }

    /// Runs a program of this machine on the network of the clients.
    pub(super) fn among_clients(&self, program: &str) -> Command {
        self.beside(CLIENTS, program)
    }

    /// Runs a program of this machine on the network of a node.
    pub(super) fn beside(&self, node: u8, program: &str) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &name(node), program]);
        command
    }

    /// Runs a program in the container of a single node that has started.
    pub(super) fn inside(&self, node: u8, program: &str) -> Command {
        self.run(node, &name(node), &[], program)
    }

    /// Runs a command of the broker's binary on a node's network. `options` are for `buildah run`.
    pub(super) fn binary(&self, node: u8, options: &[String]) -> Command {
        self.run(node, &command_container(node), options, BINARY)
    }

    /// Starts the broker.
    pub(super) fn start(&mut self, node: u8, options: &[String], log: &Path) -> anyhow::Result<()> {
        let log = File::create(log).with_context(|| log.display().to_string())?;
        let mut broker = self.run(node, &name(node), options, BINARY);
        broker.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.brokers.push(broker.spawn().context("buildah cannot be started")?);
        Ok(())
    }

    /// The program runs as the image's user.
    fn run(&self, node: u8, container: &str, options: &[String], program: &str) -> Command {
        let mut command = self.beside(node, Engine::Buildah.program());
        command.envs(Engine::Buildah.environment()).arg("run").args(options).args([container, "--", program]);
        command
    }

    fn add_namespace(&mut self, number: u8) -> anyhow::Result<String> {
        let name = name(number);
        ip(&format!("netns add {name}")).context("this needs root and the package iproute2")?;
        self.namespaces.push(name.clone());
        ip(&format!("-n {name} link set lo up"))?;
        Ok(name)
    }
}

impl Drop for Hosts {
    /// A failure only leaves something behind, and must not hide the result of the trial.
    fn drop(&mut self) {
        for name in &self.namespaces {
            let pids = ip(&format!("netns pids {name}")).unwrap_or_default();
            is_there(Command::new("kill").arg("-KILL").args(pids.split_whitespace()));
        }
        for broker in &mut self.brokers {
            broker.wait().ok();
        }
        is_there(Engine::Buildah.command().arg("rm").args(&self.containers));
        for name in &self.namespaces {
            ip(&format!("netns delete {name}")).ok();
        }
    }
}

fn name(number: u8) -> String {
    format!("ciqadamq-{}-{number}", process::id())
}

fn command_container(node: u8) -> String {
    format!("{}-commands", name(node))
}

fn ip(args: &str) -> anyhow::Result<String> {
    output(Command::new("ip").args(args.split(' ')))
}
