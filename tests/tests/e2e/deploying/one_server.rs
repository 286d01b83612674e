//! The commands of docs/operating/one-server.md, on servers whose containers run under Buildah.
//!
//! The stories and the substitute for Docker are in `tests/clients/site`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use std::{env, iter};

use ciqadamq_tests::{command, programs};
use tempfile::TempDir;

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

#[test]
fn a_chat_loses_nothing_through_a_renewal_a_rotation_a_restart_and_a_move_and_survives_a_restore() {
    tell("chat.js");
}

#[test]
fn each_failure_reaches_the_receiver_of_the_alerts() {
    tell("alerts.js");
}

fn tell(story: &str) {
    // Buildah's overlay needs a real file system, which the system's temporary directory may not be.
    let rig = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fs::set_permissions(rig.path(), Permissions::from_mode(0o755)).unwrap();
    assert!(node(rig.path(), &[], "build.js").status().unwrap().success());
    assert!(node(rig.path(), &["--net"], story).status().unwrap().success());
}

/// Runs a script in namespaces of its own, so that its mounts and processes end with it.
fn node(rig: &Path, more_namespaces: &[&str], script: &str) -> Command {
    let path = env::var_os("PATH").unwrap();
    let mut unshare = programs::find("unshare");
    unshare.args(["--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]).args(more_namespaces);
    // The first process must collect the orphans, which a shell does and Node.js does not.
    unshare.args(["bash", "-c", r#"node "$0"; exit"#]).arg(format!("{CHECKOUT}/tests/clients/site/{script}"));
    unshare
        .env("PATH", env::join_paths(iter::once(rig.join("bin")).chain(env::split_paths(&path))).unwrap())
        .env("NODE_PATH", env::var_os("CIQADAMQ_BROWSER_MODULES").unwrap_or_default())
        .env("CHECKOUT", CHECKOUT)
        .env("RIG", rig)
        .env("CIQADAMQ_BIN", command(rig).get_program())
        .env("BUILDAH_ISOLATION", "chroot")
        .env("CONTAINERS_STORAGE_CONF", rig.join("storage.conf"));
    unshare
}
