use super::*;

const RETENTION: Duration = Duration::from_secs(600);

/// Node 1 of three, which has had these tokens in turn. Their overlaps are over.
fn node_with(record: Record, values: &[&str], now: Instant) -> Tokens {
    let mut tokens = Tokens::new(record, RETENTION, now);
    tokens.set_members([2, 3].into());
    for value in values {
        tokens.update(&[Secret::new(*value)], now);
    }
    tokens
}

fn rotated() -> Tokens {
    node_with(Record::empty(), &["old", "new"], Instant::now())
}

fn restarted(earlier: &Tokens, value: &str) -> Tokens {
    node_with(earlier.record(Instant::now()), &[value], Instant::now())
}

fn restarted_with_new_token() -> Tokens {
    restarted(&node_with(Record::empty(), &["old"], Instant::now()), "new")
}

fn note(tokens: &mut Tokens, node: NodeId, verdict: Verdict) {
    tokens.note(node, &verdict, tokens.generation(), Instant::now());
}

fn needs(value: &str) -> Verdict {
    Verdict::Needs(Secret::new(value))
}

/// Whether the token is refused even after it was presented and node 3 has turned out to need it.
fn is_gone(tokens: &mut Tokens, value: &str) -> bool {
    tokens.admit(value.as_bytes());
    note(tokens, 3, needs(value));
    !tokens.admit(value.as_bytes())
}

#[test]
fn a_retired_token_is_valid_until_no_member_needs_it_and_never_again() {
    for last in [Verdict::Current, Verdict::RefusesAll] {
        let mut tokens = rotated();
        assert!(tokens.admit(b"old") && !tokens.admit(b"guess"));
        note(&mut tokens, 2, Verdict::Current);
        note(&mut tokens, 3, needs("old"));
        note(&mut tokens, 3, Verdict::Silent);
        assert!(tokens.admit(b"old"));
        note(&mut tokens, 3, last);
        assert!(is_gone(&mut restarted(&tokens, "newer"), "old"));
        assert!(is_gone(&mut tokens, "old"));
    }
}

#[test]
fn a_needed_token_outlasts_each_short_absence_and_ends_with_a_long_one() {
    let (mut tokens, start) = (rotated(), Instant::now());
    note(&mut tokens, 2, Verdict::Current);
    for since in [start, start + 2 * ABSENCE_MAX] {
        note(&mut tokens, 3, needs("old"));
        for now in [since, since + ABSENCE_MAX / 2] {
            tokens.note(3, &Verdict::Down, tokens.generation(), now);
            assert!(tokens.admit(b"old"));
        }
    }
    tokens.note(3, &Verdict::Down, tokens.generation(), start + 3 * ABSENCE_MAX);
    assert!(is_gone(&mut restarted(&tokens, "newer"), "old"));
    assert!(is_gone(&mut tokens, "old"));
}

#[test]
fn a_node_that_never_responds_keeps_no_token_valid() {
    let mut tokens = rotated();
    note(&mut tokens, 2, Verdict::Current);
    note(&mut tokens, 3, Verdict::Silent);
    assert!(!tokens.admit(b"old"));
}

#[test]
fn a_removed_node_keeps_no_token_valid_and_is_not_probed() {
    let mut tokens = rotated();
    note(&mut tokens, 3, needs("old"));
    tokens.set_members([2].into());
    assert!(tokens.probe_token(2).is_some() && tokens.probe_token(3).is_none());
    note(&mut tokens, 3, needs("old"));
    assert!(tokens.refusing(Refusal::Behind).is_empty());
    note(&mut tokens, 2, Verdict::Current);
    assert!(!tokens.admit(b"old"));
}

#[test]
fn a_needed_token_ends_with_the_retention() {
    let mut tokens = rotated();
    note(&mut tokens, 3, needs("old"));
    tokens.update(&[Secret::new("new")], Instant::now() + RETENTION);
    assert!(!tokens.admit(b"old") && tokens.probe_token(3).is_none() && tokens.refusing(Refusal::Behind).is_empty());
}

#[test]
fn a_second_rotation_keeps_only_what_is_needed() {
    let now = Instant::now();
    let mut tokens = node_with(Record::empty(), &["first", "second", "third"], now);
    note(&mut tokens, 2, Verdict::Current);
    note(&mut tokens, 3, needs("first"));
    assert!(tokens.admit(b"first") && !tokens.admit(b"second"));
    note(&mut tokens, 3, Verdict::Current);
    tokens.update(&[Secret::new("fourth")], now);
    assert!(tokens.admit(b"third") && !tokens.admit(b"first"));
}

#[test]
fn a_rollback_retires_the_token_that_it_replaces() {
    let tokens = node_with(Record::empty(), &["old", "new", "old"], Instant::now());
    assert_eq!(Vec::from_iter(tokens.retired().map(Secret::expose)), [b"new"]);
}

#[test]
fn only_a_probe_after_the_overlap_shows_that_a_member_has_the_current_token() {
    let mut tokens = rotated();
    tokens.update(&[Secret::new("new"), Secret::new("old")], Instant::now());
    let in_overlap = tokens.generation();
    note(&mut tokens, 2, Verdict::Down);
    note(&mut tokens, 3, Verdict::Current);
    tokens.update(&[Secret::new("new")], Instant::now());
    tokens.note(3, &Verdict::Current, in_overlap, Instant::now());
    assert!(tokens.admit(b"old"));
    note(&mut tokens, 3, Verdict::Current);
    assert!(is_gone(&mut tokens, "old"));
}

#[test]
fn the_token_of_an_earlier_process_is_valid_only_after_a_member_has_accepted_it() {
    for mut tokens in [restarted_with_new_token(), restarted(&rotated(), "new")] {
        note(&mut tokens, 2, Verdict::Current);
        note(&mut tokens, 3, Verdict::RefusesAll);
        assert_eq!((tokens.refusing(Refusal::Behind), tokens.refusing(Refusal::Differs)), (vec![], vec![3]));
        assert!(!tokens.admit(b"old") && !tokens.admit(b"guess"));
        assert_eq!(Vec::from_iter(tokens.retired().map(Secret::expose)), [b"old"]);
        note(&mut tokens, 3, needs("old"));
        assert!(tokens.admit(b"old"));
        assert_eq!((tokens.refusing(Refusal::Behind), tokens.refusing(Refusal::Differs)), (vec![3], vec![]));
    }
}

#[test]
fn a_restarted_node_gives_up_on_absent_members_only_after_it_has_reached_one() {
    let mut alone = restarted_with_new_token();
    note(&mut alone, 2, Verdict::Down);
    note(&mut alone, 3, Verdict::Down);
    assert!(!is_gone(&mut alone, "old"));

    let mut joined = restarted_with_new_token();
    note(&mut joined, 2, Verdict::Current);
    note(&mut joined, 3, Verdict::Down);
    assert!(is_gone(&mut joined, "old"));
}

#[test]
fn a_restart_does_not_extend_the_retention() {
    let now = Instant::now();
    let record = node_with(Record::empty(), &["old", "new"], now).record(now + RETENTION);
    assert!(is_gone(&mut node_with(record, &["new"], now), "old"));

    let mut aged = node_with(Record::empty(), &["old"], now).record(now);
    aged.tokens[0].1 -= RETENTION.as_secs();
    assert!(is_gone(&mut node_with(aged, &["new"], now), "old"));
}
