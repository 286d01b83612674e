//! RabbitMQ's `loopback_users`.

use std::net::IpAddr;

/// The imported users who may log in only from a loopback address. The default is `guest`, whose password is well known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoopbackUsers(Vec<String>);

impl LoopbackUsers {
    /// Restricts exactly these names.
    pub fn new(names: Vec<String>) -> Self {
        Self(names)
    }

    /// The restricted names.
    pub fn into_names(self) -> Vec<String> {
        self.0
    }

    /// Whether this user may not log in from this address. An unknown address counts as remote.
    pub fn excludes(&self, username: &str, address: Option<IpAddr>) -> bool {
        let is_loopback = address.is_some_and(|ip| ip.to_canonical().is_loopback());
        !is_loopback && self.0.iter().any(|name| name == username)
    }

    /// Whether RabbitMQ accepts a name from an address. It also reads a colon as the end of a virtual host.
    pub fn accepts_login(&self, username: &str, address: Option<IpAddr>) -> bool {
        !username.contains(':') && !self.excludes(username, address)
    }
}

impl Default for LoopbackUsers {
    fn default() -> Self {
        Self(vec!["guest".into()])
    }
}
