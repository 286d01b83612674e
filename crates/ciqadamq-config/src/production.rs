//! The rules of `check-config --production`: settings that a node starts with, but that are unsafe for real users.
//!
//! `docs/reference/site.md` lists them. The values of the secrets are checked by the command, because that may need a vault.

mod access;
mod backend;
mod machine;
mod network;
mod storage;

use std::fmt;

pub use self::machine::{machine_risks, memory_risk, root_only_secrets};
pub use self::network::plain_ports;
use crate::Config;

/// An unsafe setting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Risk {
    /// The key or plugin, by which an operator can accept the risk.
    pub key: String,
    /// The consequence and the remedy.
    pub text: String,
}

impl Risk {
    /// `text` follows the key and a colon.
    pub fn new(key: impl Into<String>, text: impl Into<String>) -> Self {
        Self { key: key.into(), text: text.into() }
    }
}

impl fmt::Display for Risk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.text)
    }
}

/// The risks of the settings and the files that they name. Unlike [`machine_risks`], they hold on any machine.
pub fn risks(config: &Config) -> Vec<Risk> {
    let areas = [plain_ports, network::risks, access::risks, backend::risks, storage::risks];
    areas.iter().flat_map(|risks| risks(config)).collect()
}

/// Takes rows of a condition, a key and a text, and keeps those whose condition holds.
fn matching(rules: &[(bool, &str, &str)]) -> Vec<Risk> {
    rules.iter().filter(|(holds, ..)| *holds).map(|(_, key, text)| Risk::new(*key, *text)).collect()
}
