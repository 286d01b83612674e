//! Builds the package in `clients/js` outside the checkout, and installs its tarball as a user would.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::cargo::{execute, is_there, root};
use crate::tools::npm_install;

const SOURCE: &str = "clients/js";
const PACKAGE: &str = "ciqadamq-client";
/// The tarball has this name here, whatever its version.
const TARBALL: &str = "ciqadamq-client.tgz";
/// What a build in the checkout leaves there.
const PRODUCTS: [&str; 3] = ["dist", "node_modules", "package-lock.json"];
/// It has a copy of the sources of the last complete installation.
const INSTALLED_SOURCES: &str = "installed-sources";

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Whether `modules` has the package as the checkout has it now.
pub fn is_installed(modules: &Path) -> bool {
    let installed = files_in(&modules.with_file_name(INSTALLED_SOURCES)).ok();
    let is_current = installed.is_some() && installed == files_in(&root().join(SOURCE)).ok();
    is_current && is_there(Command::new("node").env("NODE_PATH", modules).args(["-e", "require('ciqadamq-client')"]))
}

/// Leaves the built package with its development tools in `dir/package`, and the tarball and its installation in `dir`.
pub fn install(dir: &Path) -> anyhow::Result<()> {
    let sources = files_in(&root().join(SOURCE))?;
    let package = dir.join("package");
    for outdated in [dir.join(INSTALLED_SOURCES), dir.join("node_modules").join(PACKAGE), package.clone()] {
        if outdated.exists() {
            fs::remove_dir_all(&outdated).with_context(|| outdated.display().to_string())?;
        }
    }
    write_files(&package, &sources)?;
    npm_install(&package, &[])?;
    execute(Command::new("npm").args(["run", "--silent", "build"]).current_dir(&package))?;
    execute(Command::new("npm").args(["pack", "--silent"]).current_dir(&package))?;

    let tarball = dir.join(TARBALL);
    fs::rename(package.join(format!("{PACKAGE}-{}.tgz", version(&sources)?)), &tarball)?;
    npm_install(dir, &["--no-package-lock", &tarball.to_string_lossy()])?;
    write_files(&dir.join(INSTALLED_SOURCES), &sources)
}

fn version(sources: &Files) -> anyhow::Result<String> {
    let manifest = sources.get(Path::new("package.json")).context("the client has no package.json")?;
    let manifest: serde_json::Value = serde_json::from_slice(manifest)?;
    manifest["version"].as_str().map(str::to_owned).context("the client's package.json has no version")
}

/// The files below a directory, by their relative paths.
fn files_in(top: &Path) -> anyhow::Result<Files> {
    let mut files = Files::new();
    let mut directories = vec![top.to_owned()];
    while let Some(dir) = directories.pop() {
        for entry in fs::read_dir(&dir).with_context(|| dir.display().to_string())? {
            let path = entry?.path();
            if PRODUCTS.iter().any(|product| path == top.join(product)) {
                continue;
            }
            if path.is_dir() {
                directories.push(path);
            } else {
                files.insert(path.strip_prefix(top)?.to_owned(), fs::read(&path)?);
            }
        }
    }
    Ok(files)
}

fn write_files(top: &Path, files: &Files) -> anyhow::Result<()> {
    for (name, content) in files {
        let path = top.join(name);
        fs::create_dir_all(path.parent().unwrap_or(top))?;
        fs::write(&path, content).with_context(|| path.display().to_string())?;
    }
    Ok(())
}
