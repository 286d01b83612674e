//! Resolves a backend's name, and puts the addresses last that have not responded.
//!
//! The HTTP client tries addresses in turn, and waits seconds for a silent one. The others keep the order of the DNS,
//! which may spread the load with it.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use ciqadamq_os::dns::Resolver;
use parking_lot::Mutex;
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::time::Instant;

/// A silent address gets another chance after this time, which delays one connection.
const AVOID_FOR: Duration = Duration::from_secs(300);

pub(crate) struct Addresses {
    resolver: Arc<Resolver>,
    record: Arc<Mutex<Record>>,
}

#[derive(Default)]
struct Record {
    /// When each address was first in a connection's list, unless it has responded since.
    tried: HashMap<IpAddr, Instant>,
    latest_response: Option<Instant>,
}

impl Addresses {
    pub(crate) fn of(url: &Url) -> Self {
        Self { resolver: Resolver::for_url(url), record: Arc::default() }
    }

    pub(crate) fn note_response(&self, from: IpAddr) {
        self.record.lock().note_response(from, Instant::now());
    }
}

impl Resolve for Addresses {
    fn resolve(&self, name: Name) -> Resolving {
        let resolving = self.resolver.resolve(name);
        let record = self.record.clone();
        Box::pin(async move {
            let mut addresses: Vec<_> = resolving.await?.collect();
            record.lock().put_in_order(&mut addresses, Instant::now());
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

impl Record {
    fn note_response(&mut self, from: IpAddr, now: Instant) {
        self.tried.remove(&from);
        self.latest_response = Some(now);
    }

    /// An address counts as silent once another has responded in its place.
    fn put_in_order(&mut self, addresses: &mut [SocketAddr], now: Instant) {
        self.tried.retain(|_, at| now < *at + AVOID_FOR);
        let is_silent =
            |address: &SocketAddr| self.tried.get(&address.ip()).is_some_and(|at| Some(*at) < self.latest_response);
        addresses.sort_by_key(is_silent);
        if let Some(first) = addresses.first() {
            self.tried.entry(first.ip()).or_insert(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_in_whose_place_another_has_responded_goes_last() {
        let [a, b] = ["127.0.0.1:0", "127.0.0.2:0"].map(|text| text.parse::<SocketAddr>().unwrap());
        let start = Instant::now();
        let at = |secs| start + Duration::from_secs(secs);
        let first = |record: &mut Record, mut addresses: [SocketAddr; 2], secs| {
            record.put_in_order(&mut addresses, at(secs));
            addresses[0]
        };
        let mut record = Record::default();
        assert_eq!(first(&mut record, [a, b], 0), a);
        assert_eq!(first(&mut record, [a, b], 1), a, "a slow response is no silence");
        record.note_response(b.ip(), at(2));
        assert_eq!(first(&mut record, [a, b], 3), b);
        record.note_response(b.ip(), at(4));

        assert_eq!(first(&mut record, [a, b], 300), a);
        record.note_response(a.ip(), at(301));
        assert_eq!(first(&mut record, [b, a], 302), b);
        assert_eq!(first(&mut record, [a, b], 302), a);
    }
}
