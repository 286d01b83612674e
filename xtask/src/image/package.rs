//! Lays out the files of a release's tarball as the Dockerfile's stage `build` does, so that they can replace it.

use std::env::consts::{ARCH, OS};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::ROOT_CERTIFICATES;
use crate::cargo::{execute, root};
use crate::dist::copy;

/// The files that the image takes from the tarball, which unpacks into `/usr/local`.
const FILES: [&str; 4] = [
    "bin/ciqadamq",
    "share/doc/ciqadamq/LICENSE-APACHE",
    "share/doc/ciqadamq/LICENSE-MIT",
    "share/doc/ciqadamq/THIRD-PARTY-NOTICES",
];

/// The end of the name of a tarball for this machine.
pub fn ending() -> String {
    format!("-{ARCH}-{OS}.tar.gz")
}

/// Fills the directory `stage`, and returns it.
pub(super) fn unpack(tarball: &Path, stage: PathBuf) -> anyhow::Result<PathBuf> {
    let name = tarball.file_name().unwrap_or_default().to_string_lossy();
    // The base image and the test are this machine's.
    ensure!(name.ends_with(&ending()), "{name} is not a tarball for {ARCH}; build its image on its own architecture");
    if stage.exists() {
        fs::remove_dir_all(&stage).with_context(|| stage.display().to_string())?;
    }
    let prefix = stage.join("image/usr/local");
    for dir in [&prefix, &stage.join("data")] {
        fs::create_dir_all(dir).with_context(|| dir.display().to_string())?;
    }
    let members = FILES.map(|file| format!("{}/{file}", name.trim_end_matches(".tar.gz")));
    execute(
        Command::new("tar").arg("-xzf").arg(tarball).arg("--strip-components=1").arg("-C").arg(prefix).args(members),
    )?;
    copy(&root().join("deploy/ciqadamq.toml"), &stage.join("image/etc/ciqadamq/ciqadamq.toml"))?;
    copy(&Path::new("/").join(ROOT_CERTIFICATES), &stage.join("image").join(ROOT_CERTIFICATES))?;
    // The broker runs as another user, whatever this process's umask is.
    execute(Command::new("chmod").args(["-R", "go=rX"]).arg(&stage))?;
    Ok(stage)
}
