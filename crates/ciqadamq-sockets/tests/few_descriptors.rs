//! This test has its own binary, because it lowers the descriptor limit of the whole process.
#![cfg(unix)]
#![allow(clippy::unwrap_used)]

use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use ciqadamq_sockets::Finder;

#[test]
fn duplicates_leave_descriptors_for_new_connections() {
    const LIMIT: u64 = 400;
    let hard = rlimit::Resource::NOFILE.get_hard().unwrap();
    rlimit::Resource::NOFILE.set(LIMIT, hard).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let connect = || {
        let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
        (client, listener.accept().unwrap())
    };
    let pairs = Vec::from_iter((0..120).map(|_| connect()));
    let finder = Finder::default();
    let found: Vec<_> = pairs.iter().filter_map(|(_, (_, from))| finder.find((port, *from))).collect();
    assert!((30..60).contains(&found.len()), "{}", found.len());
    // A quarter of the descriptors is still free.
    let more = Vec::from_iter((0..40).map(|_| connect()));

    // A retry succeeds once descriptors are free again.
    drop((more, found));
    let (_, (_, last)) = pairs.last().unwrap();
    let again = (0..100).find_map(|_| {
        std::thread::sleep(Duration::from_millis(10));
        finder.find((port, *last))
    });
    assert!(again.is_some());
}
