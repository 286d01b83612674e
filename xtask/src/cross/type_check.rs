//! Type-checks the broker for a system whose C compiler and headers this machine does not have.
//!
//! A type check needs no C library, but some bindings need the settings that their build scripts print. Cargo gets those
//! from the Linux build instead of running the scripts.

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde_json::Value;
use toml_edit::{Array, DocumentMut, InlineTable, value};

use super::arm::Build;
use super::{cross_cargo, directory};
use crate::cargo::{execute, metadata};

/// The crates that compile C code, and whose build script cargo can replace.
const BINDINGS: [&str; 6] = ["aws-lc-sys", "lz4-sys", "openssl-sys", "ring", "tikv-jemalloc-sys", "zstd-sys"];
/// The script of `pcre2-sys` cannot be replaced. It compiles nothing if pkg-config finds this.
const PCRE2_DESCRIPTION: &str = "Name: libpcre2-8\nDescription: for a type check\nVersion: 10\n";

/// Checks the default features.
pub(super) fn run(target: &str, profile: &str, linux: &Build) -> anyhow::Result<()> {
    let dir = directory()?;
    let config = dir.join(format!("{target}.toml"));
    fs::write(&config, overrides(target, linux)?.to_string()).with_context(|| config.display().to_string())?;
    fs::write(dir.join("libpcre2-8.pc"), PCRE2_DESCRIPTION).with_context(|| dir.display().to_string())?;

    let mut check = cross_cargo("check", target, profile)?;
    check.arg("--keep-going").arg("--config").arg(config);
    check.env("PCRE2_SYS_STATIC", "0").env("PKG_CONFIG_ALLOW_CROSS", "1").env("PKG_CONFIG_PATH", dir);
    execute(&mut check)
}

fn overrides(target: &str, linux: &Build) -> anyhow::Result<DocumentMut> {
    let described = metadata(&["--locked"])?;
    let packages: &[Value] = described["packages"].as_array().context("cargo metadata names no packages")?;
    let mut config = DocumentMut::new();
    for package in packages.iter().filter(|package| BINDINGS.iter().any(|name| package["name"] == *name)) {
        let mut messages = linux.messages.iter().filter(|message| message["package_id"] == package["id"]);
        let out_dir = messages.find_map(|message| message["out_dir"].as_str());
        let Some((out_dir, links)) = out_dir.zip(package["links"].as_str()) else { continue };
        let path = Path::new(out_dir).with_file_name("output");
        let printed = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        config["target"][target][links] = value(settings(&printed));
    }
    Ok(config)
}

/// The `cfg` flags that a build script has printed, and its values for the scripts of other crates.
fn settings(printed: &str) -> InlineTable {
    let mut settings = InlineTable::new();
    let mut flags = Array::new();
    for (key, text) in printed.lines().filter_map(|line| line.strip_prefix("cargo:")?.split_once('=')) {
        let is_instruction = [":", "rustc-", "rerun-", "warning"].iter().any(|start| key.starts_with(start));
        if key == "rustc-cfg" {
            flags.push(text);
        } else if !is_instruction {
            settings.insert(key, text.into());
        }
    }
    settings.insert("rustc-cfg", flags.into());
    settings
}
