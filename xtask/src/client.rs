//! Builds the package in `clients/js` outside the checkout, and installs its tarball as a user would.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;

use crate::cargo::{execute, is_there, root};
use crate::dist;
use crate::tools::{CLIENT_MODULES, npm_install};

/// The file that has the package's version.
pub const MANIFEST: &str = "clients/js/package.json";
/// The package's name, with which the names of its downloads start.
pub const PACKAGE: &str = "ciqadamq-client";
/// The end of each download's name, and its file in the directory of [`install`].
pub const DOWNLOADS: [(&str, &str); 2] = [(".tgz", TARBALL), (".min.js", "package/dist/ciqadamq-client.min.js")];

const SOURCE: &str = "clients/js";
/// The package gets these files from the root of the checkout.
const LICENCES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];
/// The directory of the built package, beside the installation.
const BUILD: &str = "package";
/// The tarball has this name here, whatever its version.
const TARBALL: &str = "ciqadamq-client.tgz";
/// What a build in the checkout leaves there.
const PRODUCTS: [&str; 3] = ["dist", "node_modules", "package-lock.json"];
/// It has a copy of the sources of the last complete installation.
const INSTALLED_SOURCES: &str = "installed-sources";
/// The tests' backends use MQTT.js, and their phones use SQLite.
const TEST_PACKAGES: [&str; 2] = ["mqtt@5", "node-sqlite3-wasm@0.8.62"];

type Files = BTreeMap<PathBuf, Vec<u8>>;

/// Whether `modules` has the package as the checkout has it now.
pub fn is_installed(modules: &Path) -> bool {
    let installed = files_in(&modules.with_file_name(INSTALLED_SOURCES)).ok();
    let is_current = installed.is_some() && installed == sources().ok();
    is_current && is_there(Command::new("node").env("NODE_PATH", modules).args(["-e", "require('ciqadamq-client')"]))
}

/// Leaves the built package with its development tools in `dir/package`, and the tarball and its installation in `dir`.
pub fn install(dir: &Path) -> anyhow::Result<()> {
    let sources = sources()?;
    let package = dir.join(BUILD);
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
    fs::rename(package.join(format!("{PACKAGE}-{}.tgz", version(root())?)), &tarball)?;
    npm_install(dir, &[&["--no-package-lock", &tarball.to_string_lossy()], &TEST_PACKAGES[..]].concat())?;
    write_files(&dir.join(INSTALLED_SOURCES), &sources)
}

/// Writes the package's downloads into `out`, and prints their paths.
pub fn write_downloads(out: &Path) -> anyhow::Result<()> {
    let modules = CLIENT_MODULES.provide()?;
    let version = version(root())?;
    for (ending, file) in DOWNLOADS {
        let download = out.join(format!("{PACKAGE}-{version}{ending}"));
        dist::copy(&modules.with_file_name(file), &download)?;
        println!("{}", download.display());
    }
    Ok(())
}

/// Runs Biome and `tsc` on the copy that has the development tools.
pub fn lint() -> anyhow::Result<()> {
    let package = CLIENT_MODULES.provide()?.with_file_name(BUILD);
    execute(Command::new("npm").args(["run", "--silent", "lint"]).current_dir(package))
}

/// The package's version in the checkout at `root`.
pub fn version(root: &Path) -> anyhow::Result<String> {
    let manifest = fs::read(root.join(MANIFEST)).context(MANIFEST)?;
    let manifest: serde_json::Value = serde_json::from_slice(&manifest).context(MANIFEST)?;
    manifest["version"].as_str().map(str::to_owned).with_context(|| format!("{MANIFEST} has no version"))
}

fn sources() -> anyhow::Result<Files> {
    let mut sources = files_in(&root().join(SOURCE))?;
    for name in LICENCES {
        sources.insert(name.into(), fs::read(root().join(name)).context(name)?);
    }
    Ok(sources)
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

#[cfg(test)]
mod tests {
    use toml_edit::DocumentMut;

    use super::*;

    #[test]
    fn the_npm_package_has_the_version_of_the_broker() -> anyhow::Result<()> {
        let broker: DocumentMut = fs::read_to_string(root().join("bin/Cargo.toml"))?.parse()?;
        assert_eq!(Some(version(root())?.as_str()), broker["package"]["version"].as_str(), "update {MANIFEST}");
        Ok(())
    }
}
