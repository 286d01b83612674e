//! One thread that carries IPv4 packets between tun devices, each after the same delay.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::{MTU, system};

/// The relay drops further packets, as a router does. TCP's windows keep the number far lower.
const IN_FLIGHT_MAX: usize = 20_000;
/// An idle relay notices its end within this time.
const IDLE_WAIT: Duration = Duration::from_millis(200);

/// The thread ends when this is dropped.
#[derive(Debug)]
pub struct Relay {
    network: Arc<Network>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Network {
    links: Vec<Link>,
    delay: Duration,
    is_stopped: AtomicBool,
}

#[derive(Debug)]
struct Link {
    address: Ipv4Addr,
    device: File,
    is_partitioned: AtomicBool,
}

struct Packet<'a> {
    due: Instant,
    to: &'a Link,
    bytes: Vec<u8>,
}

impl Relay {
    /// Each device comes with the address behind it. `delay` is for one direction.
    pub fn start(devices: Vec<(Ipv4Addr, File)>, delay: Duration) -> io::Result<Self> {
        let link = |(address, device)| Link { address, device, is_partitioned: AtomicBool::new(false) };
        let links = devices.into_iter().map(link).collect();
        let network = Arc::new(Network { links, delay, is_stopped: AtomicBool::new(false) });
        let carried = network.clone();
        let thread = thread::Builder::new().name("relay".into()).spawn(move || carried.run().expect("the relay"))?;
        Ok(Self { network, thread: Some(thread) })
    }

    /// Drops, or passes again, the packets from and to the device with this index.
    pub fn set_partitioned(&self, device: usize, is_partitioned: bool) {
        self.network.links[device].is_partitioned.store(is_partitioned, Relaxed);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.network.is_stopped.store(true, Relaxed);
        // A thread that has panicked has printed the reason.
        self.thread.take().and_then(|thread| thread.join().ok());
    }
}

impl Network {
    fn run(&self) -> io::Result<()> {
        system::make_punctual();
        let devices: Vec<_> = self.links.iter().map(|link| &link.device).collect();
        // All packets have the same delay, so the oldest is due first.
        let mut in_flight = VecDeque::<Packet<'_>>::new();
        let mut buffer = vec![0; MTU];
        while !self.is_stopped.load(Relaxed) {
            let next = in_flight.front().map(|packet| packet.due.saturating_duration_since(Instant::now()));
            for index in system::readable(&devices, next.unwrap_or(IDLE_WAIT))? {
                let from = &self.links[index];
                let length = (&from.device).read(&mut buffer)?;
                let bytes = &buffer[..length];
                if let Some(to) = self.route(from, bytes).filter(|_| in_flight.len() < IN_FLIGHT_MAX) {
                    in_flight.push_back(Packet { due: Instant::now() + self.delay, to, bytes: bytes.to_vec() });
                }
            }
            while let Some(packet) = in_flight.pop_front_if(|packet| packet.due <= Instant::now()) {
                (&packet.to.device).write_all(&packet.bytes)?;
            }
        }
        Ok(())
    }

    /// `None` drops the packet.
    fn route(&self, from: &Link, packet: &[u8]) -> Option<&Link> {
        let is_ipv4 = packet.first()? >> 4 == 4;
        let destination = packet.get(16..20).filter(|_| is_ipv4)?;
        let to = self.links.iter().find(|link| link.address.octets() == destination)?;
        let is_partitioned = from.is_partitioned.load(Relaxed) || to.is_partitioned.load(Relaxed);
        (!is_partitioned).then_some(to)
    }
}
