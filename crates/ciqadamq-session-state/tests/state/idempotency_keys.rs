//! Idempotency keys.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::{ROOMY, rig};
use crate::rooms::allocator::memory_of;
use crate::values::*;

fn with_keys(count: u32, limits: Limits) -> Rig {
    let mut rig = rig(Overflow::Refuse, limits);
    rig.commit(vec![Change::ConfigureKeys(count)]);
    rig
}

fn propose(rig: &mut Rig, key: &str) {
    let mut publication = Publication::new(lasting("ann", key));
    publication.idempotency = Some(Idempotency { key: IdempotencyKey::new([key]), has_clean_subscribers: true });
    rig.node.propose_message(rig.version, Submitter::Api, None, publication, None).unwrap();
}

fn is_new(rig: &mut Rig, key: &str) -> Result<bool, Refusal> {
    propose(rig, key);
    Ok(rig.reply()? != Reply::Duplicate)
}

#[test]
fn a_repeat_reaches_no_session_also_after_a_restore() {
    let mut rig = with_keys(10, ROOMY);
    rig.offline("ann");
    assert_eq!(["1", "2", "1"].map(|key| is_new(&mut rig, key).unwrap()), [true, true, false]);
    assert_eq!(rig.direct, ["1", "2"]);
    let mut rig = rig.restored();
    assert_eq!(is_new(&mut rig, "2"), Ok(false));
    assert_eq!(rig.fetch("ann"), ["1", "2"]);
}

#[test]
fn a_refused_message_leaves_no_key() {
    let mut rig = with_keys(10, Limits { store_bytes: 1, ..ROOMY });
    rig.offline("ann");
    assert_eq!(is_new(&mut rig, "1"), Err(Refusal::StoreFull));
    assert!(rig.direct.is_empty());
    rig.limits = ROOMY;
    assert_eq!(is_new(&mut rig, "1"), Ok(true));
}

#[test]
fn the_newest_keys_last_for_a_day_and_follow_a_lowered_limit() {
    let mut rig = with_keys(1500, ROOMY);
    numbers(0..4000).iter().for_each(|key| propose(&mut rig, key));
    rig.settle();
    rig.advance(5000);
    assert_eq!((rig.state().idempotency_key_count(), rig.state().idempotency_key_secs(rig.now)), (1500, 5));
    assert_eq!(["2500", "3999", "2499"].map(|key| is_new(&mut rig, key).unwrap()), [false, false, true]);
    rig.commit(vec![Change::ConfigureKeys(10)]);
    rig.advance(86_394_000);
    assert_eq!((rig.state().idempotency_key_count(), is_new(&mut rig, "3999")), (10, Ok(false)));
    rig.advance(1000);
    assert_eq!([is_new(&mut rig, "3999"), is_new(&mut rig, "3999")], [Ok(true), Ok(false)]);
    assert_eq!(rig.state().idempotency_key_count(), 2);
}

#[test]
fn a_key_takes_at_most_48_bytes() {
    // The tables are emptiest just above a size at which they grow.
    const KEYS: usize = 30_000;
    let mut rig = with_keys(KEYS as u32, ROOMY);
    rig.checks_entries = false;
    for batch in numbers(0..4 * KEYS).chunks(1000) {
        batch.iter().for_each(|key| propose(&mut rig, key));
        rig.reply().unwrap();
    }
    let bytes = memory_of(rig.store.state) / KEYS;
    println!("{bytes} bytes");
    assert!((20..=48).contains(&bytes));
}
