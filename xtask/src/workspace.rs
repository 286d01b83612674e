//! The packages of the workspace and their test binaries, as cargo describes them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::Value;

use crate::cargo::metadata;

/// The package of the broker.
pub const BROKER: &str = "ciqadamq";

/// The package of the end-to-end tests and their harness.
pub const END_TO_END: &str = "ciqadamq-tests";

/// A member of the workspace.
#[derive(Debug)]
pub struct Package {
    /// Its name.
    pub name: String,
    /// The directory of its manifest.
    pub dir: PathBuf,
    /// The packages that it is built from.
    pub dependencies: Vec<String>,
    /// The packages that only its tests use.
    pub dev_dependencies: Vec<String>,
    /// Its test binaries, except the simulations, which `cargo xtask simulate` builds.
    pub tests: Vec<TestBinary>,
}

/// The unit tests of a library or program, or an integration test.
#[derive(Debug)]
pub struct TestBinary {
    /// The argument that selects it, such as `--lib` or `--test=e2e`.
    pub selector: String,
    dir: PathBuf,
}

/// All members.
pub fn packages() -> anyhow::Result<Vec<Package>> {
    Ok(list(&metadata(&["--no-deps"])?["packages"]).map(Package::new).collect())
}

impl Package {
    fn new(package: &Value) -> Self {
        let dependencies = |dev: bool| {
            let of_kind = list(&package["dependencies"]).filter(|dependency| (dependency["kind"] == "dev") == dev);
            of_kind.map(|dependency| text(&dependency["name"]).to_owned()).collect()
        };
        Self {
            name: text(&package["name"]).into(),
            dir: parent(&package["manifest_path"]),
            dependencies: dependencies(false),
            dev_dependencies: dependencies(true),
            tests: list(&package["targets"]).filter_map(TestBinary::new).collect(),
        }
    }

    /// Whether its integration tests may start the broker. Other packages use only the harness's MQTT client.
    pub fn may_start_broker(&self) -> bool {
        [END_TO_END, "xtask"].contains(&self.name.as_str())
    }

    /// The text of all its Rust files.
    pub fn source(&self) -> anyhow::Result<String> {
        read_sources(&self.dir)
    }
}

impl TestBinary {
    fn new(target: &Value) -> Option<Self> {
        let needs_features = list(&target["required-features"]).next().is_some();
        let selector = match text(&target["kind"][0]) {
            "lib" => "--lib".into(),
            kind => format!("--{kind}={}", text(&target["name"])),
        };
        let is_wanted = target["test"] == true && !needs_features;
        is_wanted.then(|| Self { selector, dir: parent(&target["src_path"]) })
    }

    /// Whether it is a file or directory in `tests`.
    pub fn is_integration_test(&self) -> bool {
        self.selector.starts_with("--test=")
    }

    /// The text of the Rust files in and below the directory of its root module.
    pub fn source(&self) -> anyhow::Result<String> {
        read_sources(&self.dir)
    }
}

/// The text of the Rust files in and below a directory.
pub fn read_sources(dir: &Path) -> anyhow::Result<String> {
    let mut source = String::new();
    for entry in fs::read_dir(dir).with_context(|| dir.display().to_string())? {
        let path = entry?.path();
        if path.is_dir() {
            source += &read_sources(&path)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            source += &fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        }
    }
    Ok(source)
}

fn parent(file: &Value) -> PathBuf {
    Path::new(text(file)).parent().map(Into::into).unwrap_or_default()
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
