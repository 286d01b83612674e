//! The files of a release: the packages, the JavaScript client, the Helm chart, the SBOM and their checksums.

#[cfg(test)]
mod tests;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use toml_edit::DocumentMut;

use crate::cargo::{execute, output, root};
use crate::dist::{self, Features};
use crate::{client, notices, tools};

const CHECKSUMS: &str = "SHA256SUMS";

/// Adds the other files to the packages in `dir`. The chart uses the repository `image` by default.
pub fn assemble(dir: &Path, version: &str, image: &str) -> anyhow::Result<()> {
    let packages = files(dir, version)?;
    for kind in [".tar.gz", ".deb"] {
        let is_there = packages.iter().any(|name| name.ends_with(kind));
        ensure!(is_there, "{} has no {kind} of {version}; run `cargo xtask dist`", dir.display());
    }
    for (ending, _) in client::DOWNLOADS {
        let name = format!("{}-{version}{ending}", client::PACKAGE);
        ensure!(packages.contains(&name), "{} has no {name}; run `cargo xtask dist --client`", dir.display());
    }
    let stage = dir.join("stage");
    if stage.exists() {
        fs::remove_dir_all(&stage).with_context(|| stage.display().to_string())?;
    }
    chart(&stage, dir, image)?;
    sbom(&stage, dir, version)?;
    dist::write(&dir.join(CHECKSUMS), &checksums(dir, version)?)?;
    fs::remove_dir_all(&stage).with_context(|| stage.display().to_string())
}

/// The names of the files to upload. Fails unless they are what [`assemble`] has left.
pub fn verified(dir: &Path, version: &str) -> anyhow::Result<Vec<String>> {
    let recorded = fs::read_to_string(dir.join(CHECKSUMS)).unwrap_or_default();
    let mut names = files(dir, version)?;
    let is_intact = !names.is_empty() && recorded == checksums(dir, version)?;
    ensure!(is_intact, "{CHECKSUMS} does not match the files in {}; run `cargo xtask release assemble`", dir.display());
    names.push(CHECKSUMS.into());
    Ok(names)
}

/// The sorted names of this version's files. The directory may hold other versions too.
pub fn files(dir: &Path, version: &str) -> anyhow::Result<Vec<String>> {
    let starts = [
        format!("ciqadamq-{version}-"),
        format!("ciqadamq-{version}."),
        format!("ciqadamq_{version}-"),
        format!("{}-{version}.", client::PACKAGE),
    ];
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    names.retain(|name| starts.iter().any(|start| name.starts_with(start)));
    names.sort();
    Ok(names)
}

fn checksums(dir: &Path, version: &str) -> anyhow::Result<String> {
    Ok(output(Command::new("sha256sum").args(files(dir, version)?).current_dir(dir))? + "\n")
}

fn chart(stage: &Path, dir: &Path, image: &str) -> anyhow::Result<()> {
    const CHART: &str = "deploy/helm/";
    for file in dist::documents()?.iter().filter(|file| file.starts_with(CHART)) {
        dist::copy(&root().join(file), &stage.join(file))?;
    }
    let path = stage.join(CHART).join("values.yaml");
    let values = fs::read_to_string(&path)?.replacen(r#"repository: """#, &format!("repository: {image:?}"), 1);
    dist::write(&path, &values)?;
    execute(Command::new(tools::HELM.provide()?).arg("package").arg(stage.join(CHART)).arg("--destination").arg(dir))
}

/// Syft gets a shortened lock file, because the real one also has the crates of tests, other systems and other features.
fn sbom(stage: &Path, dir: &Path, version: &str) -> anyhow::Result<()> {
    let used = notices::used_crates(&Features::default())?;
    let mut lock: DocumentMut = fs::read_to_string(root().join("Cargo.lock"))?.parse()?;
    lock["package"].as_array_of_tables_mut().context("Cargo.lock names no packages")?.retain(|package| {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        used.contains(&format!("{} v{}", field("name"), field("version")))
    });
    dist::write(&stage.join("Cargo.lock"), &lock.to_string())?;

    let mut syft = Command::new(tools::SYFT.provide()?);
    syft.args(["scan", "file:Cargo.lock", "--output=cyclonedx-json", "--source-name=ciqadamq"]);
    syft.args(["--source-version", version]).env("SYFT_CHECK_FOR_APP_UPDATE", "false");
    // Otherwise the lock file is a component, under its absolute path.
    syft.env("SYFT_FILE_METADATA_SELECTION", "none");
    dist::write(&dir.join(format!("ciqadamq-{version}.cdx.json")), &output(syft.current_dir(stage))?)
}
