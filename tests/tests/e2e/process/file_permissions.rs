//! A node that may not use a mounted file says why, and its remedy works. The node runs as the image's user, so these
//! tests need root.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use ciqadamq_tests::{command, eventually_within, free_addresses, programs, request};
use tempfile::TempDir;

const IMAGE_USER: (u32, u32) = (10_001, 10_001);
const START: Duration = Duration::from_secs(60);

/// A directory with a configuration, a certificate, a key and the data directory, all usable by the image's user.
struct Mounts(TempDir);

impl Mounts {
    fn new() -> Self {
        // The space tests the quoting of the commands.
        let mounts = Self(tempfile::Builder::new().prefix("ciqadamq mounts").tempdir().unwrap());
        let issued = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        for dir in ["tls", "data"] {
            fs::create_dir(mounts.path(dir)).unwrap();
        }
        fs::write(mounts.path("tls/cert.pem"), issued.cert.pem()).unwrap();
        fs::write(mounts.path("tls/key.pem"), issued.signing_key.serialize_pem()).unwrap();
        fs::write(mounts.path("pepper"), ciqadamq_tests::random_token()).unwrap();
        fs::write(mounts.path("config.toml"), "").unwrap();
        for name in ["", "tls", "tls/cert.pem", "config.toml", "pepper"] {
            mounts.set(name, 0, 0o755);
        }
        for name in ["data", "tls/key.pem"] {
            mounts.set(name, IMAGE_USER.0, 0o700);
        }
        mounts
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn set(&self, name: &str, owner: u32, mode: u32) {
        chown(self.path(name), Some(owner), Some(owner)).expect("this test needs root");
        fs::set_permissions(self.path(name), Permissions::from_mode(mode)).unwrap();
    }

    /// Starts a node, and stops it once it is ready. The error is the output of a node that has exited.
    fn start(&self, (user, group): (u32, u32)) -> Result<(), String> {
        let [tls, api] = free_addresses();
        let config = format!(
            "mqtt = {{tcp_addr = '', ws_addr = '', tls_addr = '{tls}', tls_cert = 'tls/cert.pem', tls_key = 'tls/key.pem'}}\n\
             api.addr = '{api}'\nauth.pepper_file = 'pepper'\n"
        );
        fs::write(self.path("config.toml"), config).unwrap();
        let log = File::create(self.path("log")).unwrap();
        let mut node = command(self.0.path());
        node.uid(user).gid(group).stdout(log.try_clone().unwrap()).stderr(log);
        let mut node = node.spawn().unwrap();
        let is_ready = eventually_within(START, "the node is ready or has exited", || {
            let is_ready = request(api, "GET", "/ready", &[], None).is_ok_and(|response| response.status == 200);
            (is_ready || node.try_wait().unwrap().is_some()).then_some(is_ready)
        });
        node.kill().unwrap();
        node.wait().unwrap();
        if is_ready { Ok(()) } else { Err(fs::read_to_string(self.path("log")).unwrap()) }
    }

    /// Gives `name` this owner and mode. The start must fail with these facts, and succeed after the named command.
    /// Returns the output of the failed start.
    #[track_caller]
    fn assert_remedy_works(&self, name: &str, owner: u32, mode: u32) -> String {
        self.set(name, owner, mode);
        let output = self.start(IMAGE_USER).expect_err(name);
        let path: PathBuf = self.path(name).components().collect();
        let facts = format!(
            "`{}` has owner {owner}:{owner} and mode {mode:04o}, and this process runs as user 10001:10001; run `",
            path.display()
        );
        let (_, rest) = output.split_once(&facts).unwrap_or_else(|| panic!("{facts}\nis not in\n{output}"));
        let (remedy, _) = rest.split_once('`').unwrap();
        assert!(Command::new("sh").args(["-c", remedy]).status().unwrap().success(), "{remedy}");
        assert_eq!(self.start(IMAGE_USER), Ok(()), "after {remedy}");
        output
    }
}

fn give_away(path: &Path, owner: u32) {
    assert!(Command::new("chown").arg("-R").arg(format!("{owner}:{owner}")).arg(path).status().unwrap().success());
}

#[test]
fn the_command_for_an_unusable_file_lets_the_node_start() {
    let mounts = Mounts::new();
    mounts.assert_remedy_works("tls/key.pem", 0, 0o600);
    mounts.assert_remedy_works("tls/key.pem", 0, 0o644);
    mounts.assert_remedy_works("tls", 0, 0o700);
    mounts.assert_remedy_works("config.toml", 1000, 0o600);
    mounts.assert_remedy_works("pepper", 0, 0o040);
}

#[test]
fn roots_check_names_a_secret_that_the_node_cannot_read() {
    let mounts = Mounts::new();
    fs::write(mounts.path("config.toml"), "auth.pepper_file = 'pepper'").unwrap();
    mounts.set("pepper", 0, 0o600);
    let check = || command(mounts.0.path()).args(["secrets", "check"]).output().unwrap();
    let refusal = check();
    let said = String::from_utf8(refusal.stdout).unwrap();
    assert_eq!(refusal.status.code(), Some(1), "{said}");
    let remedy = said.split_once("only root can read").unwrap().1.split('`').nth(1).unwrap();
    assert!(Command::new("sh").args(["-c", remedy]).current_dir(mounts.0.path()).status().unwrap().success());
    assert!(check().status.success());
    assert_eq!(mounts.start(IMAGE_USER), Ok(()));
}

#[test]
fn the_command_for_a_closed_directory_keeps_other_users_out_or_says_that_it_does_not() {
    const NOBODY: u32 = 65_534;
    let mounts = Mounts::new();
    fs::write(mounts.path("tls/.env"), "API_TOKEN=secret").unwrap();
    mounts.set("tls/.env", 1000, 0o644);
    let is_exposed = || {
        let mut reader = Command::new("cat");
        reader.arg(mounts.path("tls/.env")).uid(NOBODY).gid(NOBODY).output().unwrap().status.success()
    };
    mounts.assert_remedy_works("tls", 1000, 0o700);
    assert!(!is_exposed());

    // The command must not take the directory from a group that uses it.
    let output = mounts.assert_remedy_works("tls", 1000, 0o750);
    assert!(is_exposed() && output.contains("first give mode 0600 to secrets") && output.contains(".env"), "{output}");
}

#[test]
fn the_command_for_an_unusable_data_directory_lets_the_node_start() {
    let mounts = Mounts::new();
    fs::remove_dir(mounts.path("data")).unwrap();
    mounts.assert_remedy_works("", 0, 0o755);
    for (owner, mode) in [(0, 0o755), (1000, 0o700)] {
        give_away(&mounts.path("data"), owner);
        mounts.assert_remedy_works("data", owner, mode);
    }
    mounts.assert_remedy_works("data/sessions/raft", 0, 0o700);
    mounts.assert_remedy_works("data/users/db", 0, 0o644);
}

#[test]
fn check_config_reports_an_unusable_data_directory_and_creates_none() {
    let mounts = Mounts::new();
    let check = || {
        let output = command(mounts.0.path()).arg("check-config").uid(IMAGE_USER.0).gid(IMAGE_USER.1).output().unwrap();
        (output.status.success(), programs::text(&output))
    };
    let (is_ok, output) = check();
    assert!(is_ok && !output.contains("data directory"), "{output}");
    assert_eq!(fs::read_dir(mounts.path("data")).unwrap().count(), 0);

    // The node may run as another user, whom a command for this one would lock out.
    let assert_warns = |text: &str| {
        let (is_ok, output) = check();
        assert!(is_ok && output.contains("warning: this process cannot") && output.contains(text), "{output}");
        assert!(!output.contains("chown") && !output.contains("install -d"), "{output}");
    };
    fs::create_dir(mounts.path("data/retain")).unwrap();
    mounts.set("data/retain", 0, 0o700);
    assert_warns("retain` has owner 0:0");
    for (owner, mode) in [(0, 0o755), (1000, 0o700)] {
        mounts.set("data", owner, mode);
        assert_warns(&format!("data` has owner {owner}:{owner}"));
    }
    fs::remove_dir_all(mounts.path("data")).unwrap();
    assert_warns("cannot create the data directory");

    mounts.set("", IMAGE_USER.0, 0o755);
    let (is_ok, output) = check();
    assert!(is_ok && !output.contains("data directory") && !mounts.path("data").exists(), "{output}");

    fs::write(mounts.path("data"), "").unwrap();
    let (is_ok, output) = check();
    assert!(!is_ok && output.contains("is not a directory"), "{output}");
}

#[test]
fn the_group_and_the_user_that_the_message_offers_let_the_node_start() {
    let mounts = Mounts::new();
    mounts.set("tls/key.pem", 1000, 0o640);
    let output = mounts.start(IMAGE_USER).unwrap_err();
    assert!(output.contains("--group-add 1000"), "{output}");
    assert_eq!(mounts.start((IMAGE_USER.0, 1000)), Ok(()));

    give_away(&mounts.path("data"), 1000);
    let output = mounts.start((IMAGE_USER.0, 1000)).unwrap_err();
    assert!(output.contains("--user 1000:1000") && !output.contains("--group-add"), "{output}");
    assert_eq!(mounts.start((1000, 1000)), Ok(()));
}
