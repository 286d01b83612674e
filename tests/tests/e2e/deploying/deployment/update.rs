//! The update of a Compose site.
//!
//! No Docker engine takes part. A mount namespace gives a program the paths that it has in a container, so these tests
//! need root.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use ciqadamq_tests::interface::stdout;
use ciqadamq_tests::{Haproxy, free_addresses, programs};
use tempfile::TempDir;

/// Stands in for `docker compose`. It runs a command for HAProxy's container on this host, and records all others.
const DOCKER: &str = r#"
    mount -t tmpfs run /run
    mkdir /run/bin
    cat > /run/bin/docker <<'END'
#!/bin/sh
case "$*" in
"compose version") ;;
"compose exec -T haproxy "*) shift 4; exec "$@" ;;
*) echo "$*" >> docker.log ;;
esac
END
    chmod +x /run/bin/docker
    export PATH="/run/bin:$PATH" ADMIN_SOCKET="$PWD/admin.sock"
    cp -r "$DEPLOY/haproxy" ."#;

/// An operator's `deploy` directory.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Runs these lines in the site's directory and a mount namespace of their own.
    fn shell(&self, lines: &[&str]) -> Command {
        let mut shell = programs::find("unshare");
        shell.args(["--mount", "sh", "-ec", &lines.join("\n")]).current_dir(self.path());
        shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        shell.env("DEPLOY", Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy"));
        shell
    }

    fn start_haproxy(&self) -> Haproxy {
        let nodes = (1..).zip(free_addresses::<3>()).map(|(n, addr)| format!(" server node{n} {addr}\n"));
        let config = format!(
            "global\n maxconn 10\n stats socket /run/haproxy/admin.sock\n stats socket {} level admin\nbackend mqtt\n{}",
            self.path().join("admin.sock").display(),
            nodes.collect::<String>()
        );
        // HAProxy binds all sockets before it responds on one.
        let haproxy = Haproxy::start(&config, &[]);
        assert_eq!(states(&haproxy), ["no check"; 3]);
        haproxy
    }
}

fn states(haproxy: &Haproxy) -> Vec<String> {
    let stat = haproxy.admin("show stat");
    let nodes = stat.lines().filter(|line| line.starts_with("mqtt,node"));
    nodes.map(|line| line.split(',').nth(17).unwrap().to_owned()).collect()
}

/// The shell blocks of the manual's section on Compose.
fn documented_commands() -> Vec<&'static str> {
    let manual = include_str!("../../../../../docs/operating/upgrade.md");
    let (_, rest) = manual.split_once("\n## Compose\n").unwrap();
    let (section, _) = rest.split_once("\n##").unwrap();
    section.split("```sh\n").skip(1).map(|block| block.split_once("```").unwrap().0).collect()
}

#[test]
fn haproxy_gets_the_admin_scripts_commands() {
    let site = Site::new();
    let haproxy = site.start_haproxy();
    let drain = |node| format!("./haproxy/admin 'set server mqtt/node{node} state drain'");
    stdout(&mut site.shell(&[DOCKER, &drain(1), &drain(3)]));
    assert_eq!(states(&haproxy), ["DRAIN", "no check", "DRAIN"]);
}

#[test]
fn haproxy_is_replaced_last_by_the_manuals_commands_which_also_protect_the_secrets() {
    let site = Site::new();
    let haproxy = site.start_haproxy();
    let secrets = site.path().join(".env");
    fs::write(&secrets, "").unwrap();
    fs::set_permissions(&secrets, Permissions::from_mode(0o644)).unwrap();

    let setup = [DOCKER, "export HOME=\"$PWD\""];
    stdout(&mut site.shell(&[&setup[..], &documented_commands()].concat()));
    let log = fs::read_to_string(site.path().join("docker.log")).unwrap();
    let changes = log.lines().filter(|line| !line.starts_with("compose exec"));
    let changes: Vec<_> = changes.map(|line| line.rsplit(' ').next().unwrap()).collect();
    assert_eq!(changes, ["build", "check-config", "node1", "node2", "node3", "haproxy"], "{log}");
    assert!(log.ends_with("compose up -d --no-deps haproxy\n"), "{log}");
    assert_eq!(states(&haproxy), ["no check"; 3]);
    assert_eq!(fs::metadata(secrets).unwrap().permissions().mode() & 0o777, 0o600);
}
