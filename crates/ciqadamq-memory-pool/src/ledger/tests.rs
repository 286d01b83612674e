mod model;

use super::*;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;
/// The large messages have 16 MiB, and the large uploads 24 MiB.
const MEMORY_BYTES: u64 = 256 << 20;

fn grants(ledger: &mut Ledger<&'static str>) -> Vec<&'static str> {
    let next = || Part::ALL.into_iter().find_map(|part| ledger.next_grant(part, Instant::now()));
    std::iter::from_fn(next).map(|grant| grant.waker).collect()
}

#[test]
fn a_batch_of_texts_does_not_wait_for_large_requests() {
    let mut ledger = Ledger::new(MEMORY_BYTES);
    let admitted = (0..128).filter(|_| ledger.try_take(Claim::upload(4 * MIB))).count();
    assert_eq!(admitted, 6);
    ledger.enqueue(Claim::upload(4 * MIB), "bulk", Instant::now());
    assert!(ledger.try_take(Claim::upload(100 * KIB)));
}

#[test]
fn a_complete_message_does_not_wait_for_uploads() {
    let mut ledger = Ledger::new(MEMORY_BYTES);
    for bytes in [100 * KIB, MIB] {
        while ledger.try_take(Claim::upload(bytes)) {}
        ledger.enqueue(Claim::upload(bytes), "distant", Instant::now());
        assert!(ledger.try_take(Claim::complete(bytes)));
    }
}

#[test]
fn a_message_that_is_larger_than_the_pool_passes_alone_and_is_not_starved() {
    let mut ledger = Ledger::new(MEMORY_BYTES);
    let picture = Claim::complete(MIB);
    assert!(ledger.try_take(picture));
    ledger.enqueue(Claim::complete(100 * MIB), "huge", Instant::now());
    // There is always a picture on its way, so the lane never empties by itself.
    let passed = (0..1000).take_while(|_| {
        assert!(!ledger.try_take(picture), "a new claim must take its turn");
        ledger.enqueue(picture, "picture", Instant::now());
        let granted = grants(&mut ledger);
        ledger.release(Share::of(picture));
        granted == ["picture"]
    });
    assert!((100..=200).contains(&passed.count()));
    assert_eq!(grants(&mut ledger), ["huge"]);
    assert_eq!(ledger.used_bytes(), Claim::complete(100 * MIB).cost());
}

#[test]
fn a_picture_passes_the_waiting_requests_of_a_bulk_job() {
    let mut ledger = Ledger::new(MEMORY_BYTES);
    let bulk = Claim::complete(4 * MIB);
    while ledger.try_take(bulk) {}
    for _ in 0..128 {
        ledger.enqueue(bulk, "bulk", Instant::now());
    }
    ledger.release(Share::of(bulk));
    assert_eq!(grants(&mut ledger), ["bulk"]);
    ledger.enqueue(Claim::complete(300 * KIB), "picture", Instant::now());
    assert_eq!(grants(&mut ledger), ["picture"]);
}

#[test]
fn during_the_alarm_complete_messages_drain_one_at_a_time_past_the_uploads() {
    let mut ledger = Ledger::new(MEMORY_BYTES);
    ledger.configure(MEMORY_BYTES, Some(Restriction { free_bytes: 12 << 20, takes_uploads: false }));
    let photo = Claim::complete(MIB);
    for (claim, name) in [
        (Claim::upload(300 * KIB), "upload"),
        (photo, "first"),
        (photo, "second"),
        (Claim::complete(4 * MIB), "too large"),
    ] {
        assert_eq!(ledger.admits(claim), claim == photo);
        ledger.enqueue(claim, name, Instant::now());
    }
    for expected in [&["first"][..], &["second"]] {
        assert_eq!(grants(&mut ledger), expected);
        ledger.release(Share::of(photo));
    }
    assert!(grants(&mut ledger).is_empty());
    assert!(ledger.try_take(Claim::complete(100 * KIB)) && !ledger.try_take(Claim::complete(100 * KIB)));
    assert!(ledger.try_take(Claim::upload(100 * KIB)) && ledger.try_take(Claim::upload(100 * KIB)));

    ledger.configure(MEMORY_BYTES, None);
    assert_eq!(grants(&mut ledger), ["too large", "upload"]);
}
