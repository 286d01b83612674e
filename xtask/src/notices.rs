//! `cargo xtask notices`: the licences and notices of the crates that the broker is built from, and of the C libraries in them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;

use crate::cargo::{cargo, metadata, output};
use crate::dist::Features;

const BROKER_MANIFEST: &str = "--manifest-path=bin/Cargo.toml";
/// How the names of licence files start, in upper case.
const FILE_NAMES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];
/// A bundled library has its licence at most this many directories below the root of its crate.
const DEPTH_MAX: usize = 2;
/// Bundled libraries whose licence is only in the comments at the start of a header, by crate.
const HEADERS: [(&str, &str); 2] =
    [("pcre2-sys", "upstream/include/pcre2.h"), ("pcre2-sys", "upstream/deps/sljit/sljit_src/sljitLir.h")];
const HEADING: &str = "ciqadamq is built from the following crates, whose sources are at https://crates.io.\n\
    Their licence files and notices follow the list.\n\n";

/// Prints the notices.
pub fn run(features: &Features) -> anyhow::Result<()> {
    Ok(io::stdout().write_all(text(features)?.as_bytes())?)
}

/// Lists each crate with its licence, and then each distinct licence file once.
pub fn text(features: &Features) -> anyhow::Result<String> {
    let used = used_crates(features)?;
    let described = metadata(&["--locked", BROKER_MANIFEST, &features.argument()])?;
    let mut notices: String = HEADING.into();
    let mut files_by_content: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for package in described["packages"].as_array().context("cargo metadata names no packages")? {
        let field = |name: &str| package[name].as_str().unwrap_or_default();
        let name = format!("{} v{}", field("name"), field("version"));
        if package["source"].is_null() || !used.contains(name.as_str()) {
            continue;
        }
        notices += &format!("{name}: {} {}\n", field("license"), field("repository"));
        let dir = Path::new(field("manifest_path")).parent().context("a package has no directory")?;
        let mut files = licence_files(dir, DEPTH_MAX).with_context(|| dir.display().to_string())?;
        files.extend(HEADERS.iter().filter(|(owner, _)| *owner == field("name")).map(|(_, path)| dir.join(path)));
        for file in files {
            let content = read_licence(&file).with_context(|| file.display().to_string())?;
            let label = format!("{name}: {}\n", file.strip_prefix(dir)?.display());
            files_by_content.entry(content).or_default().insert(label);
        }
    }
    for (content, files) in files_by_content {
        notices += &format!("\n{}\n{}\n{content}\n", "=".repeat(80), String::from_iter(files));
    }
    Ok(notices)
}

/// The crates that the broker is built from on this system, each as `NAME vVERSION`.
pub fn used_crates(features: &Features) -> anyhow::Result<BTreeSet<String>> {
    // OpenSSL's source is a build dependency.
    let mut tree = cargo(&["tree", "--edges=normal,build", "--prefix=none", "--color=never"])?;
    let tree = output(tree.args(["--locked", BROKER_MANIFEST, &features.argument()]))?;
    Ok(tree.lines().filter_map(|line| line.split(" (").next()).map(Into::into).collect())
}

fn read_licence(file: &Path) -> io::Result<String> {
    let mut text = String::from_utf8_lossy(&fs::read(file)?).into_owned();
    if file.extension().is_some_and(|extension| extension == "h") {
        text.truncate(text.find("\n#ifndef").unwrap_or(text.len()));
    }
    Ok(text.trim().into())
}

fn licence_files(dir: &Path, depth: usize) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        let is_licence = FILE_NAMES.iter().any(|start| name.starts_with(start)) && !name.ends_with(".RS");
        match entry.file_type()?.is_dir() {
            true if depth > 0 => files.extend(licence_files(&entry.path(), depth - 1)?),
            false if is_licence => files.push(entry.path()),
            _ => {}
        }
    }
    Ok(files)
}
