//! `cargo xtask perf auth-http`: a storm of logins through a slow authentication service, on both brokers.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::auth_http::{PASSWORD, Service};
use ciqadamq_tests::mqtt::{Event, Packet};
use ciqadamq_tests::rabbitmq::RabbitMq;
use ciqadamq_tests::{Broker, BrokerOptions, Client, Connect, Link, Version};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const DEVICES: usize = 1000;
const REQUESTS_PER_SEC: u32 = 100;
const CONNACK_WAIT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const STORM_WAIT: Duration = Duration::from_secs(300);

#[test]
#[ignore = "a measurement; run `cargo xtask perf auth-http`"]
fn all_devices_log_in_through_a_slow_service() {
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files }).unwrap();
    println!("\n{DEVICES} devices, and a service of {REQUESTS_PER_SEC} requests a second");
    let ours = {
        let service = Service::start();
        // All devices have one address here.
        let options = BrokerOptions::new().minimal().set("limits.unauthenticated_per_address", 0);
        let broker = Broker::start(options.asking(&service));
        storm("ciqadamq", &service, broker.tcp)
    };
    let service = Service::start();
    let rabbit = RabbitMq::start_asking(&service, "auth_backends.1 = http");
    let theirs = storm("RabbitMQ", &service, rabbit.mqtt);
    println!("ratio: {:.2} (target: at most 1.2)", ours / theirs);
}

/// Returns the seconds until all devices are online.
fn storm(name: &str, service: &Service, addr: SocketAddr) -> f64 {
    service.limit_rate(REQUESTS_PER_SEC);
    let started = Instant::now();
    let devices: Vec<_> = (0..DEVICES).map(|number| thread::spawn(move || log_in(number, addr, started))).collect();
    let mut online: Vec<_> = devices.into_iter().filter_map(|device| device.join().unwrap()).collect();
    let secs = started.elapsed().as_secs_f64();
    online.retain_mut(Client::ping);
    println!("{name}: {} online after {secs:.1} s and {} requests", online.len(), service.take_requests().len());
    assert_eq!(online.len(), DEVICES);
    secs
}

fn log_in(number: usize, addr: SocketAddr, started: Instant) -> Option<Client> {
    let name = format!("device{number}");
    let connect = Connect::new(Version::V311, Link::Tcp, &name).login(&name, PASSWORD).keep_alive(600);
    while started.elapsed() < STORM_WAIT {
        if let Ok(mut client) = Client::open(&connect, addr) {
            client.send(&connect.encode());
            if matches!(client.next(CONNACK_WAIT), Event::Packet(Packet::Connack { code: 0, .. })) {
                return Some(client);
            }
        }
        thread::sleep(RETRY_PAUSE);
    }
    None
}
