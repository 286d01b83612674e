//! Guesses at a password that the broker can check without Argon2.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, random_token};

#[test]
fn guesses_at_a_remembered_password_are_slowed_and_its_user_connects_from_the_same_address() {
    const GUESSERS: u64 = 20;
    let broker = Broker::start(BrokerOptions::new().minimal());
    let ua = broker.user("ua");
    let login = |password: &str| {
        broker.connect(&Connect::new(Version::V5, Link::Tcp, random_token()).login(&ua.username, password))
    };
    login(&ua.password).accepted();
    let (tries, is_over, began) = (AtomicU64::new(0), AtomicBool::new(false), Instant::now());
    let (answer, wait) = thread::scope(|scope| {
        for _ in 0..GUESSERS {
            scope.spawn(|| {
                while !is_over.load(Ordering::Relaxed) {
                    assert!(!login(&random_token()).is_accepted());
                    tries.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        eventually("the name is throttled", || (tries.load(Ordering::Relaxed) >= 10).then_some(()));
        let asked_at = Instant::now();
        let answer = login(&ua.password);
        is_over.store(true, Ordering::Relaxed);
        (answer, asked_at.elapsed())
    });
    answer.accepted();
    let (tries, secs) = (tries.into_inner(), began.elapsed().as_secs());
    assert!(wait.as_secs() >= 3, "a quick response tells the right password from the wrong ones");
    assert!(tries <= 10 + GUESSERS * (secs / 3 + 1), "{tries} tries in {secs} s");
}
