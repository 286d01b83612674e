//! Ports for the servers that tests start.
//!
//! A port is unused between its choice and the server's start, and again during a restart. Each test process therefore
//! reserves blocks of ports, which no other test process chooses from.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Outgoing connections take their ports from above this range.
const RANGE: Range<u16> = 10_000..30_000;
const BLOCK_LEN: u16 = 50;

static PORTS: Mutex<Ports> = Mutex::new(Ports::new());

/// Free loopback addresses. No test gets one of their ports again while this process runs.
///
/// # Panics
/// If no port is free.
pub fn free_addresses<const N: usize>() -> [SocketAddr; N] {
    let mut ports = PORTS.lock().unwrap_or_else(PoisonError::into_inner);
    [(); N].map(|()| ports.next())
}

struct Ports {
    /// A UDP socket on the first port of a block reserves the block. The system releases it when the process ends.
    reservations: Vec<UdpSocket>,
    unused: Range<u16>,
}

impl Ports {
    const fn new() -> Self {
        Self { reservations: Vec::new(), unused: 0..0 }
    }

    fn next(&mut self) -> SocketAddr {
        loop {
            let mut addresses = self.unused.by_ref().map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
            match addresses.find(|addr| TcpListener::bind(addr).is_ok()) {
                Some(addr) => return addr,
                None => self.reserve_block(),
            }
        }
    }

    /// Each process starts its search at a different block, because a broker may still hold ports for a moment after
    /// its test has released their block.
    fn reserve_block(&mut self) {
        let blocks = RANGE.step_by(BLOCK_LEN.into());
        let skipped = std::process::id() as usize % blocks.len();
        let reserve = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
        let found = blocks.clone().skip(skipped).chain(blocks).find_map(reserve);
        let (first, reservation) = found.expect("a free block of ports");
        self.reservations.push(reservation);
        self.unused = first..first + BLOCK_LEN;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn two_processes_never_choose_the_same_port() {
        let mut processes = [Ports::new(), Ports::new()];
        let chosen: BTreeSet<_> = (0..240).map(|turn| processes[turn % 2].next()).collect();
        assert_eq!(chosen.len(), 240);
    }
}
