//! Runs the README's quick start against Buildah containers: on a single node, and across three nodes.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::hosts::Hosts;
use crate::cargo::{is_there, output, root, target_directory};
use crate::{cluster, quick_start};

/// The user of the image.
const UID: &str = "10001";
const TOKEN_FILE: &str = "/var/lib/ciqadamq/api-token";
const READY_WITHIN: Duration = Duration::from_secs(120);
const QUICK_START_SECS_MAX: &str = "60";

pub(super) fn run(image: &str) -> anyhow::Result<()> {
    let dir = target_directory()?.join("xtask/image");
    fs::create_dir_all(dir.join("data")).with_context(|| dir.display().to_string())?;
    let logs = || format!("the logs are in {}", dir.display());
    single_node(image, &[], &script(), &dir).with_context(logs)?;
    println!("the quick start works on a single node, which runs as user {UID}");
    let [_, config] = quick_start::ARGUMENTS;
    let options = [
        format!("--volume={}:/etc/ciqadamq/chat.toml:ro", root().join(config).display()),
        "--env=CIQADAMQ_CONFIG=/etc/ciqadamq/chat.toml".to_owned(),
        "--env=DB_URL=sled:///var/lib/ciqadamq/users".to_owned(),
    ];
    let as_written = quick_start::lines().collect::<Vec<_>>().join("\n");
    single_node(image, &options, &as_written, &dir).with_context(logs)?;
    println!("the quick start works as it is written, with {config}");
    three_nodes(image, &dir).with_context(logs)?;
    println!("the quick start works across three nodes with deploy/cluster.toml");
    Ok(())
}

fn single_node(image: &str, options: &[String], script: &str, dir: &Path) -> anyhow::Result<()> {
    let mut hosts = Hosts::create(image, 1)?;
    hosts.start(1, options, &dir.join("single.log"))?;
    wait_ready(&hosts, 1, options)?;
    let owner = output(hosts.inside(1, "stat").args(["--format=%u", TOKEN_FILE]))?;
    ensure!(owner == UID, "the broker runs as user {owner}");
    let token = output(hosts.inside(1, "cat").arg(TOKEN_FILE))?;
    follow(hosts.beside(1, "timeout"), script, &token, dir)
}

fn three_nodes(image: &str, dir: &Path) -> anyhow::Result<()> {
    let mut hosts = Hosts::create(image, 3)?;
    let token = cluster::random();
    let shared = [
        format!("--env=API_TOKEN={token}"),
        format!("--env=REPL_TOKEN={}", cluster::random()),
        format!("--env=AUTH_PEPPER={}", cluster::random()),
        format!("--volume={}:/etc/ciqadamq/deploy:ro", root().join("deploy").display()),
        "--env=CIQADAMQ_CONFIG=/etc/ciqadamq/deploy/cluster.toml".to_owned(),
    ];
    let options = |node: u8| [&shared[..], &[format!("--env=NODE_ID={node}")]].concat();
    for node in 1..=3 {
        hosts.start(node, &options(node), &dir.join(format!("node{node}.log")))?;
    }
    for node in 1..=3 {
        wait_ready(&hosts, node, &options(node))?;
    }
    println!("{}", output(hosts.binary(1, &options(1)).args(["cluster", "status"]))?);
    // The users are created on node 1. Subscribers connect to node 2, and publishers to node 3.
    let script = script()
        .replace("//127.0.0.1", &format!("//{}", Hosts::address(1)))
        .replace("mosquitto_sub -h 127.0.0.1", &format!("mosquitto_sub -h {}", Hosts::address(2)))
        .replace("mosquitto_pub -h 127.0.0.1", &format!("mosquitto_pub -h {}", Hosts::address(3)));
    follow(hosts.among_clients("timeout"), &script, &token, dir)
}

/// Waits until the node is ready, using the same command as the Compose file's health check.
fn wait_ready(hosts: &Hosts, node: u8, options: &[String]) -> anyhow::Result<()> {
    let deadline = Instant::now() + READY_WITHIN;
    while !is_there(hosts.binary(node, options).args(["health", "--ready"])) {
        ensure!(Instant::now() < deadline, "node {node} is not ready after {} s", READY_WITHIN.as_secs());
        sleep(Duration::from_millis(500));
    }
    Ok(())
}

/// The quick start for a broker with the default ACL.
fn script() -> String {
    quick_start::lines_for_defaults().collect::<Vec<_>>().join("\n")
}

/// Runs the quick start, which reads the token from `data/api-token`.
fn follow(mut timeout: Command, script: &str, token: &str, dir: &Path) -> anyhow::Result<()> {
    fs::write(dir.join("data/api-token"), token).with_context(|| dir.display().to_string())?;
    let said = output(timeout.args([QUICK_START_SECS_MAX, "bash", "-eu", "-c", script]).current_dir(dir))?;
    let topic = script.lines().find_map(|line| line.strip_suffix(" -m 'hello, backend'")?.rsplit(' ').next());
    let topic = topic.context("the quick start sends nothing to the backend")?;
    let expected = ["chat/u1/m/all hello, all devices of u1", &format!("{topic} hello, backend")];
    ensure!(expected.iter().all(|line| said.contains(line)), "a message of the quick start is missing:\n{said}");
    Ok(())
}
