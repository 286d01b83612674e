//! An open connection to a node's API.

use std::time::Duration;

use tokio::time::Instant;

use crate::frame::Framed;
use crate::http::HttpConnection;

/// The age limit of a connection that may lead to the wrong cluster. The next one resolves the name again.
const DOUBTFUL_AGE_MAX: Duration = Duration::from_secs(5);

pub(crate) struct Connection {
    pub(crate) protocol: Protocol,
    pub(crate) opened_at: Instant,
}

pub(crate) enum Protocol {
    Http(HttpConnection),
    Standing(Framed),
}

impl Connection {
    pub(crate) fn standing(framed: Framed, opened_at: Instant) -> Self {
        Self { protocol: Protocol::Standing(framed), opened_at }
    }

    pub(crate) fn is_standing(&self) -> bool {
        matches!(self.protocol, Protocol::Standing(_))
    }

    /// Ends the idle time. Returns `false` if the connection is known to be closed.
    pub(crate) fn resume(&mut self) -> bool {
        match &mut self.protocol {
            Protocol::Http(http) => http.resume(),
            Protocol::Standing(framed) => framed.is_quiet(),
        }
    }

    /// Keeps a connection that may lead to the wrong cluster only while it is young.
    pub(crate) fn doubted(self, now: Instant) -> Option<Self> {
        (now < self.opened_at + DOUBTFUL_AGE_MAX).then_some(self)
    }
}
