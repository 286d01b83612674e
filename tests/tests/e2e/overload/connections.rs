//! Connections that never finish their CONNECT, or that come and go in large numbers.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use ciqadamq_tests::{Broker, BrokerOptions, Client, Link, Version};

#[test]
fn connections_that_do_not_finish_their_connect_are_closed() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.connect_timeout_secs", 1));
    let ua = broker.user("ua");
    let mut phone = broker.client(&ua, Version::V5, "phone");
    for link in Link::both() {
        let begun = [&b""[..], b"\x10", b"\x10\x20\x00\x04MQTT"];
        let mut sockets: Vec<_> = begun
            .iter()
            .map(|bytes| {
                let mut socket = TcpStream::connect(broker.addr(&link)).unwrap();
                socket.write_all(bytes).unwrap();
                socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
                socket
            })
            .collect();
        for socket in &mut sockets {
            let mut answer = Vec::new();
            // Both the end of the stream and a reset count as closed.
            if let Err(error) = socket.read_to_end(&mut answer) {
                assert_ne!(error.kind(), std::io::ErrorKind::WouldBlock, "still open after 30 s");
            }
        }
    }
    assert!(phone.ping(), "a client with a session was closed");
}

/// The engine's session queries await while they hold a lock on its table. Calling them in a loop over many sessions
/// once deadlocked a runtime with one thread.
#[test]
fn one_thread_is_enough_for_many_sessions_that_come_and_go() {
    let options = BrokerOptions::new().set("mqtt.connect_timeout_secs", 1).env("TOKIO_WORKER_THREADS", "1");
    let broker = Broker::start(options);
    let ua = broker.user("ua");
    let mut kept: Vec<_> = (0..200).map(|i| broker.client(&ua, Version::V5, &format!("kept{i}"))).collect();
    let begun = Instant::now();
    // Several checks for silent connections run during this time.
    while begun.elapsed() < Duration::from_secs(3) {
        let come: Vec<_> = (0..50).map(|i| broker.client(&ua, Version::V311, &format!("come{i}"))).collect();
        come.into_iter().for_each(Client::cut);
    }
    assert!(kept.iter_mut().all(|client| client.ping()));
}
