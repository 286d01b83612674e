use super::*;

const MB: usize = 1_000_000;
const BUDGET: usize = 40 * MB;
const SLOW: usize = 0;
const READER: usize = 1;

fn request(receiver: usize, bytes: usize, waiting_since: Instant) -> Request {
    Request { receiver, bytes, waiting_since }
}

/// Gives all the passes that they can get to receivers that keep them.
fn take_all(passes: &mut Passes, waiting_since: Instant, now: Instant) -> Vec<Arc<Pass>> {
    std::iter::from_fn(|| passes.issue(request(SLOW, MB, waiting_since), now))
        .inspect(|pass| pass.mark_used())
        .collect()
}

#[test]
fn stalled_receivers_take_the_reserve_step_by_step_and_never_more() {
    let (mut passes, start) = (Passes::default(), Instant::now());
    let mut held = Vec::new();
    let counts = [0, 0, 2, 5, 11, 60].map(|secs| {
        let now = start + Duration::from_secs(secs);
        assert_eq!(passes.review(BUDGET, now), held.len() * MB);
        held.extend(take_all(&mut passes, now, now));
        held.len()
    });
    assert_eq!(counts, [1, 1, 3, 5, 10, 10]);
}

#[test]
fn a_line_of_slow_receivers_leaves_room_for_new_messages() {
    let (mut passes, start) = (Passes::default(), Instant::now());
    let later = start + Duration::from_secs(20);
    let slow = [start, later].map(|now| {
        passes.review(BUDGET, now);
        take_all(&mut passes, start, now)
    });
    assert_eq!((slow.concat().len(), take_all(&mut passes, later, later).len()), (7, 3));
}

#[test]
fn a_busy_reader_and_slow_receivers_take_no_room_from_each_other() {
    let (mut passes, start) = (Passes::default(), Instant::now());
    let mut slow = Vec::new();
    let counts = [(5..20, false), (20..25, true)].map(|(seconds, are_new)| {
        for now in seconds.map(|secs| start + Duration::from_secs(secs)) {
            passes.review(BUDGET, now);
            drop(passes.issue(request(READER, 5 * MB, now), now).unwrap());
            passes.review(BUDGET, now);
            slow.extend(take_all(&mut passes, if are_new { now } else { start }, now));
        }
        slow.len()
    });
    assert_eq!(counts, [7, 10]);
}

#[test]
fn only_a_receiver_that_was_fast_lately_gets_a_pass_beside_an_overdrawn_reserve() {
    let gets_pass = [(1, 50), (5, 5), (1, 70)].map(|(returned_secs, asked_secs)| {
        let (mut passes, start) = (Passes::default(), Instant::now());
        passes.review(BUDGET, start);
        passes.issue(request(READER, MB / 2, start), start).unwrap().mark_used();
        let _slow = take_all(&mut passes, start, start);
        passes.review(BUDGET, start + Duration::from_secs(returned_secs));
        let now = start + Duration::from_secs(asked_secs);
        passes.review(BUDGET / 10, now);
        passes.has_room() && passes.issue(request(READER, MB / 2, now), now).is_some()
    });
    assert_eq!(gets_pass, [true, false, false]);
}

#[test]
fn fast_receivers_that_stall_take_no_more_than_the_extra_and_the_open_reserve() {
    let (mut passes, now) = (Passes::default(), Instant::now());
    let counts = [1000, MB].map(|bytes| {
        passes.review(BUDGET, now);
        (0..100).filter_map(|receiver| passes.issue(request(receiver, bytes, now), now)).count()
    });
    assert_eq!(counts, [100, 3 + 1]);
}

#[test]
fn a_pass_that_is_returned_or_not_used_makes_room() {
    let (mut passes, start) = (Passes::default(), Instant::now());
    let mut ask = |receiver, bytes, millis| {
        let now = start + Duration::from_millis(millis);
        passes.review(BUDGET, now);
        passes.issue(request(receiver, bytes, now), now)
    };
    assert!(ask(1, 11 * MB, 0).is_none());
    drop(ask(2, 5 * MB, 0).unwrap());
    let unused = ask(3, 5 * MB, 0).unwrap();
    assert!(ask(4, MB, 900).is_none());
    assert!(ask(4, MB, 1000).is_some() && !unused.is_valid(start + USE_WITHIN));
}
