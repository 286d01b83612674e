//! The update of a Compose site that started with an earlier `deploy` directory.
//!
//! No Docker engine takes part. A mount namespace gives a program the paths that it has in a container, so these tests
//! need root.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use ciqadamq_tests::interface::stdout;
use ciqadamq_tests::{Haproxy, command, eventually_within, free_addresses, programs, request};
use tempfile::TempDir;

const START: Duration = Duration::from_secs(60);
const UNUSED: &str = "`/etc/ciqadamq/ciqadamq.toml` is mounted but not used";

/// The image's files, and the mount of `deploy` that the Compose file adds.
const NODE_CONTAINER: &str = "
    mount -t tmpfs image /etc
    mkdir -p /etc/ciqadamq/deploy
    cp \"$DEPLOY/ciqadamq.toml\" /etc/ciqadamq
    mount --bind . /etc/ciqadamq/deploy
    export CIQADAMQ_CONFIG=/etc/ciqadamq/deploy/cluster.toml";
const MOUNTED_FILE: &str = "mount --bind strict/ciqadamq.toml /etc/ciqadamq/ciqadamq.toml";
const MOUNTED_DIRECTORY: &str = "mount --bind strict /etc/ciqadamq; mount --bind . /etc/ciqadamq/deploy";

/// Stands in for `docker compose`. It runs a command for HAProxy's container on this host, and records all others.
const DOCKER: &str = r#"
    mount -t tmpfs run /run
    mkdir /run/bin /run/haproxy
    cat > /run/bin/docker <<'END'
#!/bin/sh
case "$*" in
"compose version") ;;
"compose exec -T haproxy "*) shift 4; exec "$@" ;;
*) echo "$*" >> docker.log ;;
esac
END
    chmod +x /run/bin/docker
    export PATH="/run/bin:$PATH"
    cp -r "$DEPLOY/haproxy" ."#;
/// The HAProxy of 2.4.0 has its socket here, and no `ADMIN_SOCKET`.
const OLD_SOCKET: &str = "ln -s \"$PWD/admin.sock\" /run/haproxy/admin.sock";

/// An operator's `deploy` directory.
struct Site(TempDir);

impl Site {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    /// Runs these lines in the site's directory and a mount namespace of their own. `$BROKER` is the binary.
    fn shell(&self, lines: &[&str]) -> Command {
        let mut shell = programs::find("unshare");
        shell.args(["--mount", "sh", "-ec", &lines.join("\n")]).current_dir(self.path());
        shell.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        shell.env("DEPLOY", Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy"));
        shell.env("BROKER", command(self.path()).get_program());
        shell
    }

    /// Writes `cluster.toml`, and a stricter file in `strict`. Returns the address of the API.
    fn configure(&self) -> std::net::SocketAddr {
        let [tcp, api] = free_addresses();
        let config = format!("mqtt = {{tcp_addr = '{tcp}', ws_addr = ''}}\napi.addr = '{api}'\n");
        fs::create_dir_all(self.path().join("strict/deploy")).unwrap();
        fs::write(self.path().join("strict/ciqadamq.toml"), format!("{config}acl.publish_topics = ['only']\n"))
            .unwrap();
        fs::write(self.path().join("cluster.toml"), config).unwrap();
        api
    }

    #[track_caller]
    fn check_config(&self, changes: &str) -> String {
        stdout(&mut self.shell(&[NODE_CONTAINER, changes, "\"$BROKER\" check-config --print 2>&1"]))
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
    let (section, _) = rest.split_once("\n## ").unwrap();
    section.split("```sh\n").skip(1).map(|block| block.split_once("```").unwrap().0).collect()
}

#[test]
fn haproxy_gets_the_admin_scripts_commands_in_an_old_and_in_a_new_container() {
    let site = Site::new();
    let haproxy = site.start_haproxy();
    let drain = |node| format!("./haproxy/admin 'set server mqtt/node{node} state drain'");
    stdout(&mut site.shell(&[DOCKER, OLD_SOCKET, &drain(1)]));
    stdout(&mut site.shell(&[DOCKER, "export ADMIN_SOCKET=\"$PWD/admin.sock\"", &drain(3)]));
    assert_eq!(states(&haproxy), ["DRAIN", "no check", "DRAIN"]);
}

#[test]
fn haproxy_is_replaced_last_by_the_manuals_commands_which_also_protect_the_secrets() {
    let site = Site::new();
    let haproxy = site.start_haproxy();
    let secrets = site.path().join(".env");
    fs::write(&secrets, "").unwrap();
    fs::set_permissions(&secrets, Permissions::from_mode(0o644)).unwrap();

    let setup = [DOCKER, OLD_SOCKET, "export HOME=\"$PWD\""];
    stdout(&mut site.shell(&[&setup[..], &documented_commands()].concat()));
    let log = fs::read_to_string(site.path().join("docker.log")).unwrap();
    let changes = log.lines().filter(|line| !line.starts_with("compose exec"));
    let changes: Vec<_> = changes.map(|line| line.rsplit(' ').next().unwrap()).collect();
    assert_eq!(changes, ["build", "check-config", "node1", "node2", "node3", "haproxy"], "{log}");
    assert!(log.ends_with("compose up -d --no-deps haproxy\n"), "{log}");
    assert_eq!(states(&haproxy), ["no check"; 3]);
    assert_eq!(fs::metadata(secrets).unwrap().permissions().mode() & 0o777, 0o600);
}

#[test]
fn check_config_warns_of_a_mounted_configuration_until_it_is_used() {
    let site = Site::new();
    site.configure();
    for mount in [MOUNTED_FILE, MOUNTED_DIRECTORY] {
        let ignored = site.check_config(mount);
        assert!(ignored.contains(&format!("warning: {UNUSED}")) && !ignored.contains("\"only\""), "{ignored}");
        let used = site.check_config(&format!("{mount}; CIQADAMQ_CONFIG=/etc/ciqadamq/ciqadamq.toml"));
        assert!(!used.contains(UNUSED) && used.contains("\"only\""), "{used}");
    }
}

#[test]
fn the_start_warns_of_a_mounted_configuration_that_is_not_used() {
    let site = Site::new();
    let api = site.configure();
    let path = site.path().join("log");
    let log = File::create(&path).unwrap();
    let mut node = site.shell(&[NODE_CONTAINER, MOUNTED_FILE, "exec \"$BROKER\""]);
    let mut node = node.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
    let is_ready = eventually_within(START, "the node is ready or has exited", || {
        let is_ready = request(api, "GET", "/ready", &[], None).is_ok_and(|response| response.status == 200);
        (is_ready || node.try_wait().unwrap().is_some()).then_some(is_ready)
    });
    node.kill().unwrap();
    node.wait().unwrap();
    let log = fs::read_to_string(path).unwrap();
    assert!(is_ready && log.lines().any(|line| line.contains("WARN") && line.contains(UNUSED)), "{log}");
}

#[test]
fn another_configuration_causes_no_warning_unless_it_was_mounted_for_this_node() {
    let site = Site::new();
    site.configure();
    let second_node = "cp strict/ciqadamq.toml /etc/ciqadamq; CIQADAMQ_CONFIG=cluster.toml";
    let sibling = "cp cluster.toml strict; CIQADAMQ_CONFIG=/etc/ciqadamq/cluster.toml";
    for (name, changes) in [
        ("a new site", String::new()),
        ("the used file at both paths", "mount --bind cluster.toml /etc/ciqadamq/ciqadamq.toml".into()),
        ("a second node on a host", second_node.into()),
        ("systemd's ReadOnlyPaths", format!("{second_node}; mount --bind /etc/ciqadamq /etc/ciqadamq")),
        ("a directory with a file for each node", format!("{sibling}; {MOUNTED_DIRECTORY}")),
    ] {
        let output = site.check_config(&changes);
        assert!(output.contains("configuration OK") && !output.contains(UNUSED), "{name}: {output}");
    }
}
