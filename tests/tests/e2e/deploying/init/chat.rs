//! `init` and the commands that it prints give a chat in a browser, with the example backend in Python.

mod deployed_example;
mod growth;
mod python;
mod trial;

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::symlink;
use std::process::Child;
use std::thread;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_tests::programs::{chat_python, find, install_examples, output, with_browser};
use ciqadamq_tests::{WAIT, free_addresses, happens_within};
use rcgen::{KeyPair, PublicKeyData as _};
use sha2::{Digest as _, Sha256};

use super::{Operator, TLS, commands};

#[test]
fn chromium_chats_on_one_new_node() {
    follow_the_printed_commands(1);
}

#[test]
fn chromium_chats_on_three_new_nodes() {
    follow_the_printed_commands(3);
}

fn follow_the_printed_commands(count: usize) {
    let [backend] = free_addresses();
    let hosts = (1..=count).map(|id| loopback_host(backend, id as u8).to_string()).collect::<Vec<_>>().join(",");
    let operator = Operator::with_certificate(&hosts);
    let options = format!("--preset chat --memory 512MB --backend http://{backend}/events");
    let printed = operator.run(&format!("init site {TLS} --node {hosts} {options}"));
    let commands: Vec<_> = commands(&printed).collect();
    let (checks, rest) = commands.split_at(count);
    let (starts, [pip, npm, example, status]) = rest.split_at(count) else { panic!("{printed}") };

    for check in checks {
        let verdict = output(&mut operator.shell(check));
        assert!(verdict.starts_with("configuration OK for production") && !verdict.contains("warning"), "{verdict}");
    }
    let _nodes: Vec<_> = starts.iter().enumerate().map(|(index, line)| Node::start(&operator, index, line)).collect();
    super::assert_has_lines(include_str!("../../../../../docs/first-chat.md"), &[pip, npm]);
    install_examples(&operator.path(""));
    link_python(&operator);
    browse(&operator, example, &status.replace(" status ", " sessions purge u2-laptop "));

    // The browser's story has stopped the backend, and the devices' last events may still wait for it.
    let _backend = Node::start(&operator, count, example);
    let status = || operator.shell(status).output().unwrap();
    assert!(happens_within(WAIT, || status().status.success()), "{:?}", status());
    let sockets = output(find("ss").args(["-Hltn", "src", &loopback_host(backend, 1).to_string()]));
    let mut ports: Vec<_> = sockets.lines().filter_map(|line| line.split(':').nth(1)?.split(' ').next()).collect();
    ports.sort_unstable();
    assert_eq!(ports.join(" "), if count == 1 { "8084 8090 8883" } else { "5363 8084 8090 8091 8883" });
}

/// The nodes' ports are fixed, so the backend's reserved port selects their loopback network.
fn loopback_host(backend: SocketAddr, node: u8) -> Ipv4Addr {
    let [high, low] = backend.port().to_be_bytes();
    Ipv4Addr::new(127, high, low, node)
}

fn link_example(operator: &Operator) {
    symlink(concat!(env!("CARGO_MANIFEST_DIR"), "/../examples"), operator.path("examples")).unwrap();
    link_python(operator);
}

/// Stands in for the command that downloads packages, which xtask has installed already.
fn link_python(operator: &Operator) {
    let environment = output(chat_python().args(["-c", "import sys; print(sys.prefix, end='')"]));
    symlink(environment, operator.path("venv")).unwrap();
}

fn browse(operator: &Operator, example: &str, purge: &str) {
    let key = KeyPair::from_pem(&operator.read("key.pem")).unwrap();
    let mut node = with_browser("chat.js");
    node.args([example, purge])
        .current_dir(operator.path(""))
        .env("TRUSTED_KEY", STANDARD.encode(Sha256::digest(key.subject_public_key_info())))
        .env("PYTHONDONTWRITEBYTECODE", "1");
    assert!(node.status().unwrap().success());
}

/// Ends with the test, and shows its log if that has failed.
struct Node<'a> {
    operator: &'a Operator,
    log: String,
    process: Child,
}

impl<'a> Node<'a> {
    fn start(operator: &'a Operator, index: usize, line: &str) -> Self {
        let log = format!("{index}.log");
        let process = operator.shell(&format!("exec {line} >{log} 2>&1")).spawn().unwrap();
        Self { operator, log, process }
    }
}

impl Drop for Node<'_> {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
        if thread::panicking() {
            eprintln!("{}", self.operator.read(&self.log));
        }
    }
}
