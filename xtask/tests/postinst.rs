//! Runs the Debian package's maintainer scripts on a temporary root, with stand-ins for the commands that need privileges.
#![cfg(unix)]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/debian");
const SILENT_COMMANDS: [&str; 3] = ["getent", "install", "chgrp"];
const SYSTEMD_COMMANDS: [&str; 3] = ["systemctl", "deb-systemd-helper", "deb-systemd-invoke"];

/// Runs a script with its arguments, for a service that is not enabled. Returns the actions that it asks of systemd.
fn run(root: &Path, call: &str) -> anyhow::Result<Vec<String>> {
    fs::create_dir_all(root.join("etc/ciqadamq"))?;
    let recorder = r#"case "$*" in *was-enabled*) exit 1 ;; debian-installed*) ;; *) echo "action $1" ;; esac"#;
    // The shell writes the stand-ins, because a file that this process holds open cannot be executed.
    let mut script = String::from("PATH=$PWD:$PATH\n");
    for (names, body) in [(SILENT_COMMANDS, ":"), (SYSTEMD_COMMANDS, recorder)] {
        for name in names {
            script += &format!("echo '#!/bin/sh\n{body}' >{name} && chmod +x {name}\n");
        }
    }
    script += &format!(r#"sh "$SCRIPTS"/{call}"#);
    let mut shell = Command::new("sh");
    let output =
        shell.args(["-ec", &script]).env("SCRIPTS", SCRIPTS).env("DPKG_ROOT", root).current_dir(root).output()?;
    ensure!(output.status.success(), "{call} failed: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?
        .lines()
        .filter_map(|line| line.strip_prefix("action "))
        .map(Into::into)
        .collect())
}

/// Returns the pepper.
fn configure(root: &Path) -> anyhow::Result<String> {
    run(root, "postinst configure")?;
    let file = root.join("etc/ciqadamq/pepper");
    assert_eq!(fs::metadata(&file)?.permissions().mode() & 0o777, 0o640);
    Ok(fs::read_to_string(file)?)
}

#[test]
fn the_package_creates_a_random_pepper_and_an_upgrade_keeps_it() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let pepper = configure(root.path())?;
    assert!(pepper.len() == 64 && pepper.bytes().all(|byte| byte.is_ascii_hexdigit()));
    assert_eq!(configure(root.path())?, pepper);
    assert_ne!(configure(tempfile::tempdir()?.path())?, pepper);
    Ok(())
}

#[test]
fn only_an_upgrade_restarts_the_service_and_only_a_removal_stops_it() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    fs::create_dir_all(root.path().join("run/systemd/system"))?;
    for (call, actions) in [
        ("postinst configure", "unmask update-state daemon-reload"),
        ("prerm upgrade 2.0.0-1", ""),
        ("postrm upgrade 2.0.0-1", "daemon-reload"),
        ("postinst configure 1.0.0-1", "unmask update-state daemon-reload try-restart"),
        ("prerm remove", "stop"),
        ("postrm remove", "mask daemon-reload"),
        ("postrm purge", "purge unmask daemon-reload"),
    ] {
        assert_eq!(run(root.path(), call)?.join(" "), actions, "{call}");
    }
    Ok(())
}
