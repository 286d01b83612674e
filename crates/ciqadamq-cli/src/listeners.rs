//! The addresses that a running node has bound, and the file in which it lists them.
//!
//! They differ from the configured addresses where those have the port 0.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::{fs, io};

use ciqadamq_config::Config;

/// The address of each listener, by its key in the configuration.
#[derive(Debug, Clone, Default)]
pub struct Listeners(BTreeMap<String, SocketAddr>);

impl Listeners {
    /// Adds the listener with this key, such as `api.addr`.
    pub fn add(&mut self, key: &str, addr: SocketAddr) {
        self.0.insert(key.into(), addr);
    }

    /// The address of the listener with this key, if it is on.
    pub fn get(&self, key: &str) -> Option<SocketAddr> {
        self.0.get(key).copied()
    }

    /// Writes the file. A reader finds all of it or nothing.
    pub fn record(&self, config: &Config) -> io::Result<()> {
        let path = config.db.listeners_file();
        let draft = path.with_extension("new");
        fs::write(&draft, serde_json::to_string_pretty(&self.0)? + "\n")?;
        fs::rename(draft, path)
    }

    /// Removes the file, because another process may get those ports.
    pub fn forget(config: &Config) -> io::Result<()> {
        match fs::remove_file(config.db.listeners_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// Reads the file of a ready node.
    pub(crate) fn recorded(config: &Config) -> io::Result<Self> {
        Ok(Self(serde_json::from_slice(&fs::read(config.db.listeners_file())?)?))
    }
}
