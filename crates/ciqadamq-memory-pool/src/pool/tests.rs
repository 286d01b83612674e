use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Wake;

use super::*;

const MIB: usize = 1 << 20;

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// A pool of 56 MiB, of which one permit holds the whole lane of the large messages.
fn full_pool(registry: &Registry) -> (Arc<MemoryPool>, Permit) {
    let pool = MemoryPool::new(256 << 20, registry).unwrap();
    let permit = pool.try_reserve(Claim::complete(15 * MIB)).unwrap();
    (pool, permit)
}

fn wait(pool: &Arc<MemoryPool>, bytes: usize) -> Reservation {
    pool.reserve(Claim::complete(bytes)).err().unwrap()
}

#[test]
fn the_end_of_a_permit_wakes_the_next_claim_and_the_metrics_show_its_wait() {
    let registry = Registry::new();
    let metric = |name: &str| {
        let family = registry.gather().into_iter().find(|family| family.name() == name).unwrap();
        family.get_metric()[0].get_gauge().value() + family.get_metric()[0].get_counter().value()
    };
    let (pool, first) = full_pool(&registry);
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(wakes.clone());
    let mut next = pin!(wait(&pool, MIB));
    assert!(next.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
    assert!(first.is_contended());
    assert_eq!(metric("ciqadamq_memory_pool_waiting"), 1.0);
    assert_eq!(metric("ciqadamq_memory_pool_limit_bytes"), (56 * MIB) as f64);

    drop(first);
    assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
    let Poll::Ready(permit) = next.poll(&mut Context::from_waker(&waker)) else { panic!("it still waits") };
    assert_eq!(metric("ciqadamq_memory_pool_waits_total"), 1.0);
    assert_eq!(metric("ciqadamq_memory_pool_used_bytes"), Claim::complete(MIB).cost() as f64);
    drop(permit);
    assert_eq!(pool.used_bytes(), 0);
}

#[test]
fn a_dropped_reservation_holds_nothing_whether_or_not_it_had_its_turn() {
    let (pool, first) = full_pool(&Registry::new());
    let (withdrawn, granted) = (wait(&pool, MIB), wait(&pool, 15 * MIB));
    drop(withdrawn);
    drop(first);
    assert_eq!((pool.used_bytes(), pool.waiting()), (Claim::complete(15 * MIB).cost(), 0));
    drop(granted);
    assert_eq!(pool.used_bytes(), 0);
}

#[test]
fn a_permit_that_shrinks_lets_the_next_claim_in_and_one_that_grows_keeps_it_out() {
    let (pool, mut first) = full_pool(&Registry::new());
    let second = wait(&pool, MIB);
    first.resize(MIB, 1);
    assert_eq!(pool.waiting(), 0);
    assert!(!first.is_overdrawn());
    first.resize(MIB, 30_000);
    assert!(first.is_overdrawn());
    assert!(pool.try_reserve(Claim::complete(MIB)).is_none());
    drop((first, second));
    assert_eq!(pool.used_bytes(), 0);
}

#[test]
fn while_large_messages_are_held_they_wait_and_texts_and_uploads_go_on() {
    let pool = MemoryPool::new(256 << 20, &Registry::new()).unwrap();
    pool.hold_large_messages(true);
    let _picture = wait(&pool, MIB);
    assert!(pool.admits(Claim::complete(MIB)));
    assert!(pool.try_reserve(Claim::complete(100_000)).is_some() && pool.try_reserve(Claim::upload(MIB)).is_some());
    pool.hold_large_messages(false);
    assert_eq!((pool.waiting(), pool.used_bytes()), (0, Claim::complete(MIB).cost()));
}

#[test]
fn waiting_claims_learn_when_the_alarm_begins_and_ends() {
    let (pool, _first) = full_pool(&Registry::new());
    let wakes = Arc::new(Wakes::default());
    let mut next = pin!(wait(&pool, MIB));
    assert!(next.as_mut().poll(&mut Context::from_waker(&wakes.clone().into())).is_pending());
    for (free_bytes, expected) in [(None, 0), (Some(100), 1), (Some(200), 1), (None, 2)] {
        pool.configure(256 << 20, free_bytes.map(|free_bytes| Restriction { free_bytes, takes_uploads: true }));
        assert_eq!(wakes.0.load(Ordering::Relaxed), expected);
    }
}
