//! The image of a release: one tested archive for each architecture, which are pushed under one name.
//!
//! Each architecture's machine makes its own archive. These steps use Buildah, which needs no daemon.

use std::path::Path;
use std::process::{self, Command};

use anyhow::{Context as _, ensure};

use super::downloads;
use crate::cargo::{execute, is_there};
use crate::image::{self, package};

/// Builds the image from this machine's tarball. It is saved beside the tarball only if it passes its test.
pub fn prepare(dir: &Path, version: &str, local_bases: bool) -> anyhow::Result<()> {
    let tarball = format!("ciqadamq-{version}{}", package::ending());
    ensure!(dir.join(&tarball).is_file(), "{} has no {tarball}; run `cargo xtask dist`", dir.display());
    let archive = dir.join(archive_of(&tarball).context("the tarball has an unknown ending")?);
    if archive.exists() {
        std::fs::remove_file(&archive).with_context(|| archive.display().to_string())?;
    }
    let name = format!("localhost/ciqadamq-release:{version}");
    image::build_and_test_package(&dir.join(tarball), &name, local_bases)?;
    execute(buildah().args(["push", &name, &format!("docker-archive:{}", archive.display())]))?;
    println!("{}", archive.display());
    Ok(())
}

/// The names of the archives for all tarballs. Fails if one is missing.
pub fn archives(dir: &Path, version: &str) -> anyhow::Result<Vec<String>> {
    let names: Vec<_> = downloads::files(dir, version)?.iter().filter_map(|name| archive_of(name)).collect();
    for name in &names {
        let remedy = "run `cargo xtask release image` on that architecture";
        ensure!(dir.join(name).is_file(), "{} has no {name}; {remedy}", dir.display());
    }
    Ok(names)
}

/// Pushes the archives as one image for several architectures. Buildah must be logged in to the registry.
pub fn push(dir: &Path, archives: &[String], destination: &str) -> anyhow::Result<()> {
    let list = format!("localhost/ciqadamq-list-{}", process::id());
    execute(buildah().args(["manifest", "create", &list]))?;
    let add = |name: &String| {
        execute(buildah().args(["manifest", "add", &list, &format!("docker-archive:{}", dir.join(name).display())]))
    };
    // Docker's format keeps the health check.
    let push = ["manifest", "push", "--all", "--format=v2s2", &list, &format!("docker://{destination}")];
    let pushed = archives.iter().try_for_each(add).and_then(|()| execute(buildah().args(push)));
    // A leftover list is harmless, and must not hide the result.
    is_there(buildah().args(["manifest", "rm", &list]));
    pushed
}

/// The name does not start like those of the downloads, because it is not one.
fn archive_of(tarball: &str) -> Option<String> {
    Some(format!("ciqadamq-image-{}.tar", tarball.strip_prefix("ciqadamq-")?.strip_suffix(".tar.gz")?))
}

fn buildah() -> Command {
    Command::new("buildah")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_tarball_needs_its_tested_image_which_is_no_download() -> anyhow::Result<()> {
        let dir = tempfile::tempdir()?;
        let dir = dir.path();
        let tarballs = ["ciqadamq-1.2.3-aarch64-linux.tar.gz", "ciqadamq-1.2.3-x86_64-linux.tar.gz"];
        let images = ["ciqadamq-image-1.2.3-aarch64-linux.tar", "ciqadamq-image-1.2.3-x86_64-linux.tar"];
        for name in [tarballs[0], tarballs[1], images[1]] {
            fs::write(dir.join(name), "")?;
        }
        assert!(archives(dir, "1.2.3").unwrap_err().to_string().contains(images[0]));

        fs::write(dir.join(images[0]), "")?;
        assert_eq!(archives(dir, "1.2.3")?, images);
        assert_eq!(downloads::files(dir, "1.2.3")?, tarballs);
        Ok(())
    }
}
