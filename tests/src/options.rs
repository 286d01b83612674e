//! The configuration file of a test's broker.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use crate::{Cgroup, Zones};

/// A value in TOML syntax.
#[derive(Debug, Clone)]
pub struct Toml(pub String);

impl From<&str> for Toml {
    fn from(text: &str) -> Self {
        // A JSON string is a TOML string.
        Self(serde_json::Value::from(text).to_string())
    }
}

impl From<String> for Toml {
    fn from(text: String) -> Self {
        text.as_str().into()
    }
}

impl From<bool> for Toml {
    fn from(value: bool) -> Self {
        Self(value.to_string())
    }
}

impl From<i64> for Toml {
    fn from(value: i64) -> Self {
        Self(value.to_string())
    }
}

impl<const N: usize> From<[&str; N]> for Toml {
    fn from(list: [&str; N]) -> Self {
        Self(format!("[{}]", list.map(|text| Self::from(text).0).join(", ")))
    }
}

/// The settings of a test's broker that differ from the harness's defaults.
///
/// The defaults are free ports on the loopback address, a database in the test's directory, an API token, cheap
/// password hashes, and login throttling with limits so high that no test reaches them by accident.
#[derive(Debug, Clone, Default)]
pub struct BrokerOptions {
    pub(crate) keys: BTreeMap<String, Toml>,
    pub(crate) args: Vec<String>,
    pub(crate) env: Vec<(String, String)>,
    pub(crate) minimal: bool,
    pub(crate) own_token: bool,
    pub(crate) outside_token: Option<String>,
    pub(crate) uid: Option<u32>,
    /// The zones, and the number of the node whose namespace the process starts in.
    pub(crate) zone: Option<(Arc<Zones>, u8)>,
    /// The process sees the first path of each pair in place of the second.
    pub(crate) mounts: Vec<(PathBuf, PathBuf)>,
    /// The text of a configuration file that replaces the harness's defaults.
    pub(crate) base_file: Option<String>,
    pub(crate) cgroup_members: Option<PathBuf>,
    #[cfg(unix)]
    pub(crate) open_files: Option<u64>,
}

impl BrokerOptions {
    /// The harness's defaults.
    pub fn new() -> Self {
        Self::default()
    }

    /// The harness's defaults with the keys of `configs/chat.toml`.
    pub fn chat() -> Self {
        Self::new().set_all(&shipped_config("chat.toml"))
    }

    /// The harness's defaults with `CIQADAMQ_TEST_SHORT_TIMERS`. A stuck message must then wait for 15 s, a device that
    /// was disconnected stays in the list for 9 s, and a Kafka record is parked after 6 s.
    pub fn short_timers() -> Self {
        Self::new().env("CIQADAMQ_TEST_SHORT_TIMERS", "1")
    }

    /// Sets only the listeners, the API address, the token and the database. Password hashing and throttling keep the
    /// broker's own defaults.
    #[must_use]
    pub fn minimal(mut self) -> Self {
        self.minimal = true;
        self
    }

    /// Leaves the API token out of the configuration, so that the broker generates one.
    #[must_use]
    pub fn own_token(mut self) -> Self {
        self.own_token = true;
        self
    }

    /// Leaves the API token out of the configuration. The test must supply this token in another way, such as a vault.
    #[must_use]
    pub fn outside_token(mut self, token: &str) -> Self {
        self.outside_token = Some(token.into());
        self
    }

    /// Sets a key, such as `acl.on_deny`.
    #[must_use]
    pub fn set(mut self, key: &str, value: impl Into<Toml>) -> Self {
        self.keys.insert(key.into(), value.into());
        self
    }

    /// Sets a key unless the test has set it.
    #[must_use]
    pub fn or_set(mut self, key: &str, value: impl Into<Toml>) -> Self {
        self.keys.entry(key.into()).or_insert_with(|| value.into());
        self
    }

    /// Makes the broker refuse a login with "server unavailable" where it would otherwise close the connection, so that
    /// a test can compare Reason Codes.
    #[must_use]
    pub fn with_unavailable_code(self) -> Self {
        self.set("mqtt.close_when_unavailable", false)
    }

    /// Turns rmqtt-cluster-raft off.
    #[must_use]
    pub fn without_routing_plugin(self) -> Self {
        self.set("plugins.disable", ["rmqtt-cluster-raft"])
    }

    /// Removes a key that was set.
    #[must_use]
    pub fn unset(mut self, key: &str) -> Self {
        self.keys.remove(key);
        self
    }

    /// Sets every key of a configuration file, except for the listeners' addresses. The file must have one key per
    /// line.
    #[must_use]
    pub fn set_all(mut self, file: &str) -> Self {
        let mut table = "";
        for line in file.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
            match line.split_once(" = ") {
                Some((key, _)) if key.ends_with("_addr") => {}
                Some((key, value)) => self = self.set(&format!("{table}.{key}"), Toml(value.into())),
                None => table = line.trim_matches(['[', ']']),
            }
        }
        self
    }

    /// Starts the process with this soft and hard limit of open files.
    #[cfg(unix)]
    #[must_use]
    pub fn open_files(mut self, limit: u64) -> Self {
        self.open_files = Some(limit);
        self
    }

    /// Starts the process in this cgroup.
    #[must_use]
    pub fn cgroup(mut self, cgroup: &Cgroup) -> Self {
        self.cgroup_members = Some(cgroup.members_file());
        self
    }

    /// Adds arguments to the command line.
    #[must_use]
    pub fn args(mut self, args: &[&str]) -> Self {
        self.args.extend(args.iter().map(|arg| (*arg).to_owned()));
        self
    }

    /// Adds an environment variable. The broker inherits only `PATH` and a few others that it needs to run.
    #[must_use]
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.env.push((name.into(), value.into()));
        self
    }

    /// Renders the configuration file. The keys in `own` apply unless the test has set them.
    pub(crate) fn render(&self, own: &[(&str, Toml)]) -> String {
        if let Some(file) = &self.base_file {
            return self.keys.iter().fold(file.clone(), |file, (key, value)| edit(&file, key, value));
        }
        let mut keys = self.keys.clone();
        for (key, value) in own {
            keys.entry((*key).into()).or_insert_with(|| value.clone());
        }
        if !self.minimal {
            let cheap: [(&str, i64); 4] = [
                ("auth.argon2.m_cost", 64),
                ("auth.argon2.t_cost", 1),
                ("auth.brake_failures_per_user", 10_000),
                ("auth.brake_failures_per_address", 100_000),
            ];
            for (key, value) in cheap {
                keys.entry(key.into()).or_insert_with(|| value.into());
            }
        }
        let mut sections: BTreeMap<&str, Vec<(&str, &Toml)>> = BTreeMap::new();
        for (key, value) in &keys {
            let (section, name) = key.rsplit_once('.').unwrap_or(("", key));
            sections.entry(section).or_default().push((name, value));
        }
        let mut text = String::new();
        for (section, keys) in sections {
            if !section.is_empty() {
                writeln!(text, "\n[{section}]").unwrap();
            }
            for (name, value) in keys {
                writeln!(text, "{name} = {}", value.0).unwrap();
            }
        }
        text
    }
}

/// The text of a file in `configs/`.
pub fn shipped_config(path: &str) -> String {
    fs::read_to_string(format!("{}/../configs/{path}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

/// Sets a key in a file that has one key per line, and leaves the other lines as they are.
fn edit(file: &str, key: &str, value: &Toml) -> String {
    let (section, name) = key.rsplit_once('.').expect("the key has a section");
    let header = format!("\n[{section}]\n");
    let (before, rest) = file.split_once(&header).unwrap_or((file, ""));
    let (body, after) = rest.split_at(rest.find("\n[").unwrap_or(rest.len()));
    let assignment = format!("{name} = ");
    let others: String = body.split_inclusive('\n').filter(|line| !line.starts_with(&assignment)).collect();
    format!("{before}{header}{assignment}{}\n{others}{after}", value.0)
}
