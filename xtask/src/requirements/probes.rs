//! Finds out whether this machine meets a requirement. Each error is the reason for skipping some tests.
//!
//! A probe tries the operation itself, because root in a container lacks many rights.

use std::fs;
use std::path::{self, Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::cargo::{is_there, locate, root, target_directory};

/// The absolute path of an installed program.
pub fn program(name: &str) -> anyhow::Result<PathBuf> {
    Ok(path::absolute(locate(name).with_context(|| format!("`{name}` is not installed"))?)?)
}

/// The other user must also reach the broker's binary, which a private home directory prevents.
pub fn other_users() -> anyhow::Result<()> {
    let target = target_directory()?;
    let mut probe = command("setpriv")?;
    probe.args(["--reuid=10001", "--regid=10001", "--clear-groups", "test", "-x"]).arg(&target);
    ensure!(
        is_there(&mut probe),
        "cannot run the broker as another user (needs root, and that all users may enter {})",
        target.display()
    );
    Ok(())
}

/// Mounts in a namespace that ends with the probe.
pub fn mount() -> anyhow::Result<()> {
    let mut probe = command("unshare")?;
    probe.arg("--mount").arg(program("mount")?).args(["-t", "tmpfs", "tmpfs"]).arg(root());
    ensure!(is_there(&mut probe), "cannot mount a tmpfs in a mount namespace (needs root on Linux)");
    Ok(())
}

pub fn network_namespace() -> anyhow::Result<()> {
    ensure!(ip_in_a_new_namespace("link set lo up")?, "cannot create a network namespace (needs root on Linux)");
    Ok(())
}

pub fn tun_device() -> anyhow::Result<()> {
    let is_created = ip_in_a_new_namespace("tuntap add mode tun")?;
    ensure!(is_created, "cannot create a tun device in a network namespace (needs root on Linux)");
    Ok(())
}

/// Listing the rules needs the same capability as changing them.
pub fn packet_filter() -> anyhow::Result<()> {
    let allowed = is_there(command("iptables")?.args(["-w", "10", "-S", "OUTPUT"]));
    ensure!(allowed, "cannot use iptables (needs root on Linux)");
    Ok(())
}

/// Requires cgroup v1, because in v2 a cgroup that has processes cannot give its children a memory limit.
pub fn memory_cgroup() -> anyhow::Result<()> {
    const NEEDS: &str = "cannot create a memory cgroup (needs root and cgroup v1)";
    let groups = fs::read_to_string("/proc/self/cgroup").context(NEEDS)?;
    let (_, own) = groups.lines().find_map(|line| line.split_once(":memory:")).context(NEEDS)?;
    let dir = format!("/sys/fs/cgroup/memory{own}/ciqadamq-probe-{}", std::process::id());
    fs::create_dir(&dir).and_then(|()| fs::remove_dir(&dir)).context(NEEDS)
}

/// Loads the modules as the configuration in docs/operating/proxies.md does.
pub fn nginx_stream() -> anyhow::Result<()> {
    let dir = target_directory()?.join("xtask/nginx-probe");
    fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
    let file = dir.join("nginx.conf");
    let pid_file = dir.join("nginx.pid");
    let config = format!("include /etc/nginx/modules-enabled/*.conf; pid {pid_file:?}; events {{}} stream {{}}");
    fs::write(&file, config).with_context(|| file.display().to_string())?;
    let is_valid = is_there(command("nginx")?.args(["-t", "-e", "stderr", "-c"]).arg(file));
    ensure!(is_valid, "nginx lacks the stream module (Debian's libnginx-mod-stream)");
    Ok(())
}

pub fn bearssl() -> anyhow::Result<()> {
    let has_header = is_there(command("cc")?.args(["-E", "-include", "bearssl.h", "-x", "c", "/dev/null"]));
    ensure!(has_header, "BearSSL is not installed (Debian's libbearssl-dev)");
    Ok(())
}

/// The packages and the manual take only tracked files, which an unpacked archive cannot tell.
pub fn git_clone() -> anyhow::Result<()> {
    let is_tracked = is_there(command("git")?.args(["ls-files", "--error-unmatch", "Cargo.toml"]).current_dir(root()));
    ensure!(is_tracked, "git cannot list the files of {}", root().display());
    Ok(())
}

pub fn procfs() -> anyhow::Result<()> {
    ensure!(Path::new("/proc/self/status").exists(), "cannot read memory usage from /proc (needs Linux)");
    Ok(())
}

fn ip_in_a_new_namespace(arguments: &str) -> anyhow::Result<bool> {
    Ok(is_there(command("unshare")?.arg("--net").arg(program("ip")?).args(arguments.split(' '))))
}

fn command(name: &str) -> anyhow::Result<Command> {
    program(name).map(Command::new)
}
