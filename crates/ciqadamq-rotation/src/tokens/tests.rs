use super::*;

const RETENTION: Duration = Duration::from_secs(600);

/// Node 1 of three, which has had these tokens in turn.
fn node_with(record: Record, values: &[&str], now: Instant) -> Tokens {
    let mut tokens = Tokens::new(record, RETENTION, now);
    tokens.add_node(2);
    tokens.add_node(3);
    for value in values {
        tokens.update(Some(&Secret::new(*value)), now);
    }
    tokens
}

fn note(tokens: &mut Tokens, node: NodeId, verdict: Verdict) {
    let tried: Vec<_> = tokens.retired().cloned().collect();
    tokens.note(node, &verdict, &tried);
}

fn needs(value: &str) -> Verdict {
    Verdict::Needs(Secret::new(value))
}

#[test]
fn a_retired_token_is_valid_until_no_node_needs_it() {
    for last in [Verdict::Current, Verdict::Down, Verdict::RefusesAll] {
        let mut tokens = node_with(Record::empty(), &["old", "new"], Instant::now());
        assert!(tokens.admit(b"old") && !tokens.admit(b"guess"));
        note(&mut tokens, 2, Verdict::Current);
        note(&mut tokens, 3, needs("old"));
        note(&mut tokens, 3, Verdict::Silent);
        assert!(tokens.admit(b"old"));
        note(&mut tokens, 3, last);
        assert!(!tokens.admit(b"old"));
    }
}

#[test]
fn a_node_that_never_responds_keeps_no_token_valid() {
    let mut tokens = node_with(Record::empty(), &["old", "new"], Instant::now());
    note(&mut tokens, 2, Verdict::Current);
    note(&mut tokens, 3, Verdict::Silent);
    assert!(!tokens.admit(b"old"));
}

#[test]
fn a_needed_token_ends_with_the_retention() {
    let now = Instant::now();
    let mut tokens = node_with(Record::empty(), &["old", "new"], now);
    note(&mut tokens, 3, needs("old"));
    tokens.update(Some(&Secret::new("new")), now + RETENTION);
    assert!(!tokens.admit(b"old") && !tokens.is_rotating() && tokens.refusing().is_empty());
}

#[test]
fn a_second_rotation_keeps_only_what_is_needed() {
    let now = Instant::now();
    let mut tokens = node_with(Record::empty(), &["first", "second", "third"], now);
    note(&mut tokens, 2, Verdict::Current);
    note(&mut tokens, 3, needs("first"));
    assert!(tokens.admit(b"first") && !tokens.admit(b"second"));
    note(&mut tokens, 3, Verdict::Current);
    tokens.update(Some(&Secret::new("fourth")), now);
    assert!(tokens.admit(b"third") && !tokens.admit(b"first"));
}

#[test]
fn a_rollback_retires_the_token_that_it_replaces() {
    let tokens = node_with(Record::empty(), &["old", "new", "old"], Instant::now());
    assert_eq!(Vec::from_iter(tokens.retired().map(Secret::expose)), [b"new"]);
}

#[test]
fn the_token_of_an_earlier_process_is_valid_only_after_a_node_has_refused_the_new_one() {
    let now = Instant::now();
    for earlier in [&["old"][..], &["old", "new"]] {
        let record = node_with(Record::empty(), earlier, now).record(now);
        let mut tokens = node_with(record, &["new"], now);
        assert!(!tokens.admit(b"old"));
        note(&mut tokens, 3, Verdict::RefusesAll);
        assert_eq!(tokens.retired().count(), 0);
        assert!(tokens.admit(b"old") && !tokens.admit(b"guess"));
        assert_eq!(Vec::from_iter(tokens.needed().map(Secret::expose)), [b"old"]);
    }
}

#[test]
fn a_restart_does_not_extend_the_retention() {
    let now = Instant::now();
    let record = node_with(Record::empty(), &["old", "new"], now).record(now + RETENTION);
    assert!(!node_with(record, &["new"], now).is_rotating());
}
