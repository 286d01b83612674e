//! The manual's restore and move of a node under systemd.
//!
//! Each server has its own `/etc` and `/var/lib` in a mount namespace. The test plays `systemctl` and `ssh`.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::process::Command;

use ciqadamq_tests::{Broker, Random, Traffic, eventually, in_namespace, programs};

use super::SECRETS;
use super::machine::{Container, Machine, Node, USER, address, listeners};
use super::mailbox::Mailbox;
use super::manual::commands;
use super::shell::{self, Call, Reply};

const OLD: &str = "root@old.example.com";
const NEW: &str = "root@new.example.com";
const LOG_IN: &str = r#"mount --bind "$1/etc" /etc && mount --bind "$1/var" /var/lib && cd "$1" && exec bash -c "$2""#;

#[test]
fn a_restore_checks_the_backup_first_and_can_be_undone() {
    in_namespace(|| {
        let machine = Machine::new();
        let (mut servers, node) = Servers::start(&machine);
        let mailbox = Mailbox::new(&node);
        mailbox.send(&node, "before the backup");
        servers.shell("ciqadamq backup complete.backup && head -c -1 complete.backup > broker.backup").unwrap();
        mailbox.send(&node, "after the backup");
        let steps = commands("backup.md", "Restoring");
        let [set_aside, start, restore, delete_old] = steps.map(|step| step.replace("ciqadamq/node1", "ciqadamq"));
        let [undo] = commands("backup.md", "Undoing a restore");
        let [undo, delete_old] = [undo, delete_old].map(|step| format!("data=/var/lib/ciqadamq\n{step}"));

        servers.shell(&set_aside).unwrap_err();
        servers.shell(&undo).unwrap_err();
        assert!(node.is_ready());

        servers.shell(&format!("cp complete.backup broker.backup\n{set_aside}")).unwrap();
        servers.shell(&start).unwrap();
        servers.shell(&delete_old).unwrap_err();
        servers.shell(&restore).unwrap();
        assert_eq!(mailbox.take(&node), ["before the backup"]);
        assert!(servers.shell(&set_aside).unwrap_err().contains("File exists"));

        servers.shell(&undo).unwrap();
        servers.shell(&start).unwrap();
        wait_until_ready(&node);
        assert_eq!(mailbox.take(&node), ["before the backup", "after the backup"]);
        servers.shell(&delete_old).unwrap();
        servers.shell("! ls /var/lib/ciqadamq | grep -E 'old|undone'").unwrap();
    });
}

#[test]
fn a_move_under_traffic_loses_nothing_and_the_old_node_cannot_start() {
    in_namespace(|| {
        let machine = Machine::new();
        let (mut servers, node) = Servers::start(&machine);
        let mailbox = Mailbox::new(&node);
        let traffic = Traffic::start([&node], &mut Random::from_env());
        let [move_site] = commands("move.md", "A single node");

        servers.shell(&format!("ssh {NEW} mkdir /var/lib/ciqadamq/users")).unwrap();
        servers.shell(&move_site).unwrap_err();
        mailbox.send(&node, "before the move");
        servers.shell(&format!("ssh {NEW} rmdir /var/lib/ciqadamq/users")).unwrap();

        servers.shell(&move_site).unwrap();
        assert!(servers.shell("systemctl start ciqadamq").unwrap_err().contains("masked"));
        traffic.finish();
        assert_eq!(mailbox.take(&node), ["before the move"]);
    });
}

/// Both servers' nodes have the same address, as they would by DNS.
struct Servers<'a> {
    machine: &'a Machine,
    by_login: BTreeMap<&'static str, Server>,
}

struct Server {
    root: PathBuf,
    node: Option<Node>,
    is_masked: bool,
}

impl<'a> Servers<'a> {
    /// Installs the package on both servers, and starts a node on the old one.
    fn start(machine: &'a Machine) -> (Self, Broker) {
        let by_login = BTreeMap::from([OLD, NEW].map(|login| (login, Server::new(machine))));
        let config = format!(
            "db.url = 'sled:///var/lib/ciqadamq/users'\napi.addr = '{}:8090'\napi.token = '{}'\n\
             mqtt.max_mqueue_len = 32000\n",
            address(1),
            SECRETS[0].2
        );
        fs::write(by_login[OLD].root.join("etc/ciqadamq/ciqadamq.toml"), config).unwrap();
        let mut servers = Self { machine, by_login };
        servers.shell("systemctl start ciqadamq").unwrap();
        let node = Broker::external(listeners(1), SECRETS[0].2);
        wait_until_ready(&node);
        (servers, node)
    }

    /// Runs the commands on the old server.
    fn shell(&mut self, commands: &str) -> Result<String, String> {
        shell::run(self.log_in(OLD, commands), &["ssh", "systemctl"], |call| self.play(&call))
    }

    fn log_in(&self, login: &str, commands: &str) -> Command {
        let mut unshare = programs::find("unshare");
        unshare.args(["--mount", "sh", "-c", LOG_IN, "sh"]).arg(&self.by_login[login].root).arg(commands);
        unshare.env("SERVER", login).env("CIQADAMQ_CONFIG", "/etc/ciqadamq/ciqadamq.toml");
        unshare
    }

    fn play(&mut self, call: &Call<'_>) -> Reply {
        let server = self.by_login.get_mut(call.server).unwrap();
        match call.words {
            ["ssh", login, words @ ..] => return Reply::Run(self.log_in(login, &words.join(" "))),
            ["systemctl", "start", "ciqadamq"] | ["systemctl", "enable", "--now", "ciqadamq"] => {
                if server.is_masked {
                    return Reply::Failure("the unit is masked");
                }
                server.start(self.machine);
            }
            ["systemctl", "stop", "ciqadamq"] | ["systemctl", "disable", "--now", "ciqadamq"] => {
                server.node.take().unwrap().stop();
            }
            ["systemctl", "mask", "ciqadamq"] => server.is_masked = true,
            words => panic!("the test does not know {words:?}"),
        }
        Reply::Success
    }
}

impl Server {
    fn new(machine: &Machine) -> Self {
        let root = machine.volume();
        for dir in ["etc/ciqadamq", "var/ciqadamq"] {
            fs::create_dir_all(root.join(dir)).unwrap();
        }
        fs::write(root.join("etc/ciqadamq/environment"), "").unwrap();
        chown(root.join("var/ciqadamq"), Some(USER), Some(USER)).unwrap();
        Self { root, node: None, is_masked: false }
    }

    fn start(&mut self, machine: &Machine) {
        let etc = self.root.join("etc/ciqadamq");
        let container = Container {
            memory_bytes: None,
            mounts: vec![format!("{}:/etc/ciqadamq:ro", etc.display())],
            variables: fs::read_to_string(etc.join("environment")).unwrap().lines().map(String::from).collect(),
        };
        self.node = Some(machine.start(&container, 1, &self.root.join("var/ciqadamq")));
    }
}

#[track_caller]
fn wait_until_ready(node: &Broker) {
    eventually("the node is ready", || node.is_ready().then_some(()));
}
