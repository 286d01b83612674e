//! Decides when to look a name up, how long to wait for that, and which result counts. It has no I/O and no clock.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

/// A look-up that takes this long is a fault. It is also the longest wait if the last addresses are old.
const SLOW: Duration = Duration::from_secs(1);
/// The longest wait if a look-up has ended within [`RECENT`], and the caller can try again or that look-up was a fault.
const PATIENCE: Duration = Duration::from_millis(100);
const RECENT: Duration = Duration::from_secs(30);
/// A look-up that hangs must not hide a name that works again, so another one starts after this time. Each running
/// look-up adds a tenth.
const OVERLAP_AFTER: Duration = Duration::from_millis(250);
/// Each running look-up blocks a thread.
const RUNNING_MAX: usize = 48;
/// How often a monitored name is looked up while it resolves promptly.
const MONITOR_EVERY: Duration = Duration::from_secs(10);
/// The same while it does not. A check in each second always finds this time over.
const MONITOR_FAULT_EVERY: Duration = Duration::from_millis(750);
/// One lost packet makes one look-up slow, so a fault counts only after this time.
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// The result of a look-up.
#[derive(Debug, Clone)]
pub(crate) enum Response {
    Found(Vec<SocketAddr>),
    /// The name does not exist, so its last addresses may belong to another machine by now. A public name server also
    /// says this of a private name, when it stands in for one that has failed.
    Unknown(String),
    /// The DNS could not tell.
    Failed(String),
}

/// Whether a connection verifies the host that it reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Security {
    Plain,
    Tls,
}

/// Whether a caller connects again by itself if an address is outdated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Attempts {
    One,
    Repeated,
}

/// The state of one name. A look-up is identified by its start.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    running: Vec<Instant>,
    /// The latest look-up that has ended, and when it did.
    settled: Option<Instant>,
    settled_at: Option<Instant>,
    error: Option<String>,
    /// The latest look-up that has set or withdrawn the addresses.
    decided: Option<Instant>,
    addresses: Vec<SocketAddr>,
    /// Only connections with TLS may still use the addresses.
    are_withdrawn: bool,
    /// The first look-up since one has succeeded promptly.
    unconfirmed: Option<Instant>,
}

impl Lookups {
    /// Returns whether the caller must run a look-up now.
    pub(crate) fn start(&mut self, now: Instant) -> bool {
        let pause = OVERLAP_AFTER + OVERLAP_AFTER / 10 * self.running.len() as u32;
        let is_due = self.awaited().all(|started| now >= started + pause) && self.running.len() < RUNNING_MAX;
        if is_due {
            self.running.push(now);
            self.unconfirmed.get_or_insert(now);
        }
        is_due
    }

    /// Takes a result, unless a later look-up has overtaken it.
    pub(crate) fn finish(&mut self, started: Instant, response: Response, now: Instant) {
        self.running.retain(|other| *other != started);
        let is_prompt = now < started + SLOW;
        let error = match &response {
            Response::Found(_) => None,
            Response::Unknown(error) | Response::Failed(error) => Some(error.clone()),
        };
        match response {
            _ if self.decided > Some(started) => {}
            Response::Found(addresses) => {
                self.addresses = addresses;
                self.are_withdrawn = false;
                self.decided = Some(started);
            }
            Response::Unknown(_) if is_prompt => {
                self.are_withdrawn = true;
                self.decided = Some(started);
            }
            Response::Unknown(_) | Response::Failed(_) => {}
        }
        if self.settled <= Some(started) {
            self.settled = Some(started);
            self.settled_at = Some(now);
            if error.is_none() && is_prompt {
                self.unconfirmed = None;
            }
            self.error = error;
        }
    }

    /// When a connection stops waiting for a result, and takes the last addresses. `None` if there are none.
    pub(crate) fn wait_until(&self, security: Security, attempts: Attempts, now: Instant) -> Option<Instant> {
        let is_recent = self.settled_at.is_some_and(|at| now < at + RECENT);
        // A working DNS is slowest when its cache has expired, and that is when the address changes.
        let was_fault = self.unconfirmed.is_some_and(|since| self.settled >= Some(since));
        let patience = if is_recent && (was_fault || attempts == Attempts::Repeated) { PATIENCE } else { SLOW };
        let end = self.awaited().next().map_or(now, |started| started + patience);
        self.addresses(security).is_ok().then_some(end)
    }

    /// The last addresses, or the reason why there are none.
    pub(crate) fn addresses(&self, security: Security) -> Result<&[SocketAddr], &str> {
        let is_unsafe = self.are_withdrawn && security == Security::Plain;
        if self.addresses.is_empty() || is_unsafe { Err(self.cause()) } else { Ok(&self.addresses) }
    }

    /// The error of the latest look-up that has ended.
    pub(crate) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Whether a monitored name needs a look-up, although no connection asks for one.
    pub(crate) fn is_check_due(&self, now: Instant) -> bool {
        let pause = if self.unconfirmed.is_some() { MONITOR_FAULT_EVERY } else { MONITOR_EVERY };
        self.running.last().copied().max(self.settled).is_none_or(|started| now >= started + pause)
    }

    /// The lasting fault of a monitored name.
    pub(crate) fn fault(&self, now: Instant) -> Option<&str> {
        self.unconfirmed.is_some_and(|since| now >= since + REPORT_AFTER).then(|| self.cause())
    }

    fn cause(&self) -> &str {
        self.error().unwrap_or("the look-up is slow; a name server may be silent")
    }

    /// The running look-ups that none has overtaken, oldest first.
    fn awaited(&self) -> impl Iterator<Item = Instant> {
        self.running.iter().copied().filter(|started| self.settled <= Some(*started))
    }
}

#[cfg(test)]
mod tests;
