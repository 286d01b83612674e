use super::*;

const MB: usize = 1_000_000;
const BUDGET: usize = 40 * MB;

/// Gives all the passes that they can get to receivers that keep them.
fn take_all(passes: &mut Passes, waiting_since: Instant, now: Instant) -> Vec<Arc<Pass>> {
    std::iter::from_fn(|| passes.issue(MB, waiting_since, now)).inspect(|pass| pass.mark_used()).collect()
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
    assert_eq!((slow.concat().len(), take_all(&mut passes, later, later).len()), (8, 2));
}

#[test]
fn a_reader_keeps_only_the_room_that_it_uses_from_the_line() {
    let (mut passes, start) = (Passes::default(), Instant::now());
    let mut slow = Vec::new();
    let counts = [(0..20, 5 * MB), (20..25, MB / 5)].map(|(seconds, bytes)| {
        for now in seconds.map(|secs| start + NEW_FOR + Duration::from_secs(secs)) {
            passes.review(BUDGET, now);
            drop(passes.issue(bytes, now, now).unwrap());
            passes.review(BUDGET, now);
            slow.extend(take_all(&mut passes, start, now));
        }
        slow.len()
    });
    assert_eq!(counts, [5, 8]);
}

#[test]
fn the_room_of_a_stalled_receiver_is_not_kept() {
    let counts = [1, 11].map(|held_secs| {
        let (mut passes, start) = (Passes::default(), Instant::now());
        passes.review(BUDGET, start);
        passes.issue(5 * MB, start, start).unwrap().mark_used();
        let now = start + Duration::from_secs(held_secs);
        passes.review(BUDGET, now);
        take_all(&mut passes, now, now).len()
    });
    assert_eq!(counts, [5, 1]);
}

#[test]
fn a_reader_keeps_its_room_although_a_stalled_receiver_has_overdrawn_the_reserve() {
    let (mut passes, now) = (Passes::default(), Instant::now());
    passes.review(BUDGET, now);
    let [of_reader, _of_stalled] = [MB / 2, MB].map(|bytes| passes.issue(bytes, now, now).unwrap());
    drop(of_reader);
    passes.review(BUDGET / 4, now);
    assert!(passes.issue(MB / 2, now, now).is_some());
    assert!(!passes.has_room());
}

#[test]
fn a_pass_that_is_returned_or_not_used_makes_room() {
    let (mut passes, start) = (Passes::default(), Instant::now());
    let mut ask = |bytes, millis| {
        let now = start + Duration::from_millis(millis);
        passes.review(BUDGET, now);
        passes.issue(bytes, now, now)
    };
    assert!(ask(11 * MB, 0).is_none());
    drop(ask(5 * MB, 0).unwrap());
    let unused = ask(5 * MB, 0).unwrap();
    assert!(ask(MB, 900).is_none());
    assert!(ask(MB, 1000).is_some() && !unused.is_valid(start + USE_WITHIN));
}
