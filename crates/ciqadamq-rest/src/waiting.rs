//! Limits each address's requests that wait for a token to be reread, so that one address cannot crowd out the others.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;

use ciqadamq_core::host_key;
use parking_lot::Mutex;

/// The most waiting requests per address. A secret allows four times as many in total.
pub(crate) const WAITING_MAX: usize = 64;

/// The number of waiting requests of each IPv4 address or IPv6 /64 network. Addresses without any have no entry.
#[derive(Debug, Default)]
pub(crate) struct Waiting(Mutex<HashMap<Option<IpAddr>, usize>>);

/// Counts one waiting request until it is dropped.
#[derive(Debug)]
pub(crate) struct Place<'a> {
    waiting: &'a Waiting,
    source: Option<IpAddr>,
}

impl Waiting {
    /// Counts another request. Returns `None` if its address is at the limit.
    pub(crate) fn place(&self, source: Option<IpAddr>) -> Option<Place<'_>> {
        let source = source.map(host_key);
        let mut waiting = self.0.lock();
        let count = waiting.entry(source).or_default();
        if *count >= WAITING_MAX {
            return None;
        }
        *count += 1;
        Some(Place { waiting: self, source })
    }
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        if let Entry::Occupied(mut entry) = self.waiting.0.lock().entry(self.source) {
            *entry.get_mut() -= 1;
            if *entry.get() == 0 {
                entry.remove();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn waiting_requests_are_limited_per_address() {
        let waiting = Waiting::default();
        let [a, b]: [Option<IpAddr>; 2] = ["192.0.2.1", "192.0.2.2"].map(|ip| Some(ip.parse().unwrap()));
        let mut places: Vec<_> = (0..WAITING_MAX).map(|_| waiting.place(a).unwrap()).collect();
        assert!(waiting.place(a).is_none());
        assert!(waiting.place(b).is_some() && waiting.place(None).is_some(), "others have theirs");
        places.pop();
        assert!(waiting.place(a).is_some());
        places.clear();
        assert!(waiting.0.lock().is_empty(), "nothing is kept of who is gone");
    }
}
