//! An operator's copy of `deploy`, and the containers that Compose makes of it.

use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use ciqadamq_tests::programs;
use serde_json::Value;
use tempfile::TempDir;

use super::machine::{Container, USER};
use super::{BACKEND_URL, SECRETS};

pub const DEPLOY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");

pub struct Project(TempDir);

impl Project {
    /// Copies the files of `deploy`.
    pub fn checked_out(deploy: &Path) -> Self {
        let project = Self(TempDir::new().unwrap());
        fs::set_permissions(project.path(""), Permissions::from_mode(0o755)).unwrap();
        project.check_out(deploy, &[]);
        // The fixtures of earlier releases lack this directory.
        fs::create_dir_all(project.path("haproxy/certs")).unwrap();
        copy_files(&Path::new(DEPLOY).join("haproxy"), &project.path("haproxy"), &[]);
        project
    }

    /// Also appends these lines to the sample of `.env`, and puts the secrets where that sample expects them.
    pub fn new(deploy: &Path, lines: &str) -> Self {
        let project = Self::checked_out(deploy);
        let mut variables = project.read(".env.example");
        if variables.contains("\nSECRETS_PROVIDER=files\n") {
            fs::create_dir(project.path("secrets")).unwrap();
            SECRETS.iter().for_each(|(_, file, value)| project.write(&format!("secrets/{file}"), value));
            chown(project.path("secrets"), None, Some(USER)).unwrap();
            fs::set_permissions(project.path("secrets"), Permissions::from_mode(0o750)).unwrap();
        } else {
            variables.extend(SECRETS.map(|(name, _, value)| format!("{name}={value}\n")));
        }
        project.write(".env", &format!("{variables}{lines}\n"));
        project
    }

    /// Selects the preset with the sample's line.
    pub fn with_preset(lines: &str) -> Self {
        let project = Self::new(Path::new(DEPLOY), &format!("PRESET_BACKEND_URL={BACKEND_URL}\n{lines}"));
        project.edit(".env", "#COMPOSE_FILE=", "COMPOSE_FILE=");
        project
    }

    /// Replaces the files, apart from those that the operator has edited.
    pub fn check_out(&self, deploy: &Path, edited: &[&str]) {
        copy_files(deploy, &self.path(""), edited);
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap();
    }

    /// Replaces the first match.
    #[track_caller]
    pub fn edit(&self, name: &str, old: &str, new: &str) {
        let text = self.read(name);
        assert!(text.contains(old), "{name} has no `{old}`");
        self.write(name, &text.replacen(old, new, 1));
    }

    #[track_caller]
    pub fn services(&self) -> Value {
        self.model()["services"].take()
    }

    /// The output of `docker compose config`.
    #[track_caller]
    pub fn model(&self) -> Value {
        let mut compose = programs::compose();
        compose.env_clear().env("HOME", self.path("")).current_dir(self.path(""));
        let json = programs::output(compose.args(["--project-name=site", "config", "--format=json"]));
        serde_json::from_str(&json).unwrap()
    }

    /// The published ports that are not on the loopback interface, sorted.
    pub fn public_ports(&self) -> Vec<String> {
        let services = self.services();
        let ports = services.as_object().unwrap().values().flat_map(|service| service["ports"].as_array().unwrap());
        let public = ports.filter(|port| port["host_ip"] != "127.0.0.1");
        let mut numbers: Vec<_> = public.map(|port| string(&port["published"]).to_owned()).collect();
        numbers.sort();
        numbers
    }

    #[track_caller]
    pub fn nodes(&self) -> Vec<Container> {
        let services = self.services();
        ["node1", "node2", "node3"].iter().map(|name| container(&services[name])).collect()
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }
}

/// Leaves out directories, and a developer's own `.env`.
fn copy_files(source: &Path, target: &Path, kept: &[&str]) {
    for entry in fs::read_dir(source).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_file() && name != ".env" && !kept.contains(&name.as_str()) {
            fs::copy(entry.path(), target.join(name)).unwrap();
        }
    }
}

pub fn container(service: &Value) -> Container {
    let binds = service["volumes"].as_array().unwrap().iter().filter(|volume| volume["type"] == "bind");
    let variables = service["environment"].as_object().unwrap();
    Container {
        memory_bytes: service["mem_limit"].as_str().map(|bytes| bytes.parse().unwrap()),
        mounts: binds.map(|bind| format!("{}:{}:ro", string(&bind["source"]), string(&bind["target"]))).collect(),
        variables: variables.iter().map(|(name, value)| format!("{name}={}", string(value))).collect(),
    }
}

#[track_caller]
fn string(value: &Value) -> &str {
    value.as_str().unwrap()
}
