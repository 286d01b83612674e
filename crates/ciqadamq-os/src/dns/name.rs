//! Runs the look-ups of a host name with the system's resolver.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

use crate::dns::NAME_UNRESOLVED;
use crate::dns::connected::Connected;
use crate::dns::lookups::{Attempts, Lookups, Response, Security};

/// Beyond this many names, those that are not in use are forgotten.
const NAMES_MAX: usize = 256;
/// How glibc, musl, macOS and Windows say that a name does not exist. The standard library gives no error code.
const UNKNOWN_NAME: [&str; 6] = [
    "Name or service not known",
    "No address associated with",
    "Name does not resolve",
    "Name has no usable address",
    "nodename nor servname provided",
    "os error 11001",
];

static NAMES: Mutex<BTreeMap<String, Arc<Name>>> = Mutex::new(BTreeMap::new());

/// A DNS name or an IP address.
#[derive(Debug)]
pub(crate) struct Name {
    host: String,
    literal: Option<IpAddr>,
    /// Receivers learn when a look-up ends.
    lookups: watch::Sender<Lookups>,
    pub(crate) connected: Mutex<Connected>,
}

impl Name {
    pub(crate) fn shared(host: &str) -> Arc<Self> {
        let mut names = NAMES.lock();
        if names.len() > NAMES_MAX {
            names.retain(|_, name| Arc::strong_count(name) > 1);
        }
        let new = || Self {
            host: host.to_owned(),
            literal: host.parse().ok(),
            lookups: watch::Sender::default(),
            connected: Mutex::default(),
        };
        names.entry(host.to_owned()).or_insert_with(|| Arc::new(new())).clone()
    }

    /// The addresses for a new connection, with port 0. The caller limits the wait for a name's first addresses.
    pub(crate) async fn addresses(
        self: &Arc<Self>,
        security: Security,
        attempts: Attempts,
    ) -> io::Result<Vec<SocketAddr>> {
        if self.literal.is_none() {
            let mut lookups = self.lookups.subscribe();
            self.look_up();
            let end = lookups.borrow().wait_until(security, attempts, Instant::now());
            // Either way, the state has the result.
            match end {
                Some(end) => drop(timeout_at(end, lookups.changed()).await),
                None => drop(lookups.changed().await),
            }
        }
        self.last_addresses(security)
    }

    pub(crate) fn last_addresses(&self, security: Security) -> io::Result<Vec<SocketAddr>> {
        if let Some(address) = self.literal {
            return Ok(vec![(address, 0).into()]);
        }
        self.lookups.borrow().addresses(security).map(Vec::from).map_err(|cause| self.unresolved(cause))
    }

    pub(crate) fn last_error(&self) -> Option<io::Error> {
        self.lookups.borrow().error().map(|cause| self.unresolved(cause))
    }

    pub(crate) fn check(self: &Arc<Self>) {
        let is_due = self.literal.is_none() && self.lookups.borrow().is_check_due(Instant::now());
        if is_due {
            self.look_up();
        }
    }

    pub(crate) fn fault(&self) -> Option<String> {
        self.lookups.borrow().fault(Instant::now()).map(str::to_owned)
    }

    fn unresolved(&self, cause: &str) -> io::Error {
        io::Error::other(format!("{NAME_UNRESOLVED} {}: {cause}", self.host))
    }

    fn look_up(self: &Arc<Self>) {
        let mut started = None;
        self.lookups.send_if_modified(|lookups| {
            started = Some(Instant::now()).filter(|now| lookups.start(*now));
            false
        });
        let Some(started) = started else { return };
        let name = self.clone();
        // The system's resolver cannot be cancelled, and has its own time limits.
        spawn_blocking(move || {
            let response = ask_system(&name.host);
            name.lookups.send_modify(|lookups| lookups.finish(started, response, Instant::now()));
        });
    }
}

fn ask_system(host: &str) -> Response {
    match (host, 0).to_socket_addrs().map_err(|error| error.to_string()) {
        Ok(addresses) => Response::Found(addresses.collect()),
        Err(error) if UNKNOWN_NAME.iter().any(|text| error.contains(text)) => Response::Unknown(error),
        Err(error) => Response::Failed(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resolver rejects an empty label without asking a server.
    #[test]
    fn the_systems_text_for_an_unknown_name_is_recognised() {
        let response = ask_system("a..b");
        assert!(matches!(response, Response::Unknown(_)), "{response:?}");
    }
}
