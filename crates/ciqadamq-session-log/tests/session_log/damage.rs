//! Damaged files on a node that has the only copy.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use ciqadamq_session_log::*;
use tempfile::TempDir;

use crate::node::*;

const MESSAGES: [(&str, &[u8]); 5] = [
    ("a", b"first stored"),
    ("b", b"second stored"),
    ("c", b"third stored"),
    ("d", b"in the log"),
    ("e", b"last entry"),
];

/// A closed store with a, b and c in a segment, and d and e in the log.
fn store() -> (TempDir, LogConfig) {
    let dir = TempDir::new().unwrap();
    let config = config(0, dir.path());
    let node = Node::single(config.clone());
    for (topic, content) in MESSAGES {
        node.put(topic, content);
        if topic == "c" {
            node.checkpoint();
            eventually(|| files(&config.path.join("log")).len() == 1);
        }
    }
    node.run(node.log.close());
    (dir, config)
}

/// The topics that have their message. All others must be gone from the state.
fn kept(node: &Node) -> String {
    let is_readable = |topic| node.payload(topic).is_none_or(|payload| payload.read().is_ok());
    eventually(|| MESSAGES.iter().all(|(topic, _)| is_readable(topic)));
    MESSAGES.iter().filter(|(topic, content)| node.has(topic, content)).map(|(topic, _)| *topic).collect()
}

fn shorten(dir: &Path) {
    fs::File::options().write(true).open(files(dir).last().unwrap()).unwrap().set_len(24).unwrap();
}

/// Flips a bit this many bytes before a text in the segment.
fn flip_before(raft: &Path, text: &[u8], distance: usize) {
    let path = files(&raft.join("payloads")).remove(0);
    let mut bytes = fs::read(&path).unwrap();
    let at = bytes.windows(text.len()).position(|window| window == text).unwrap();
    bytes[at - distance] ^= 4;
    fs::write(path, bytes).unwrap();
}

type Damage = fn(&Path);

fn in_parallel<T: Send>(cases: impl IntoIterator<Item = T>, check: fn(T)) {
    std::thread::scope(|scope| cases.into_iter().for_each(|case| drop(scope.spawn(move || check(case)))));
}

#[test]
fn a_damaged_payload_costs_only_its_message() {
    let cases: [(Damage, &str); 6] = [
        (|raft| flip_before(raft, b"second stored", 0), "acde"),
        // These cases damage the record's checksum, its length and its identifier.
        (|raft| flip_before(raft, b"second stored", 2), "acde"),
        (|raft| flip_before(raft, b"second stored", 8), "acde"),
        (|raft| flip_before(raft, b"second stored", 16), "acde"),
        // The file's header.
        (|raft| flip_before(raft, b"first stored", 30), "abcde"),
        (|raft| shorten(&raft.join("payloads")), "de"),
    ];
    in_parallel(cases, |(damage, expected)| {
        let (_dir, config) = store();
        damage(&config.path);
        let findings = inspect::check(&config).unwrap();
        assert_eq!((findings.needs_salvage, findings.unreadable_messages > 0), (false, expected != "abcde"));
        let node = Node::single(config.clone());
        assert_eq!(kept(&node), expected);
        if expected != "abcde" {
            eventually(|| node.reports("session-store-damage", "dropped") && node.log.status().checkpoints > 0);
        }
        drop(node);
        assert_eq!(inspect::check(&config).unwrap().damage, [""; 0]);
    });
}

#[test]
fn a_payload_that_is_damaged_while_the_node_runs_is_dropped_after_its_first_read() {
    let (_dir, config) = store();
    let node = Node::single(config.clone());
    corrupt(&config.path.join("payloads"), b"second stored");
    assert!(node.payload("b").unwrap().read().is_err());
    eventually(|| node.reports("session-store-damage", "1 dropped"));
    assert_eq!(kept(&node), "acde");
}

#[test]
fn other_damage_stops_the_start_until_the_store_is_salvaged_or_discarded() {
    let cases: [(Damage, Option<&str>); 9] = [
        (|raft| corrupt(&raft.join("log"), b"in the log"), Some("abc")),
        (|raft| corrupt(&raft.join("log"), b"last entry"), Some("abcd")),
        (|raft| shorten(&raft.join("log")), Some("abc")),
        (|raft| fs::remove_dir_all(raft.join("log")).unwrap(), Some("abc")),
        (|raft| fs::write(raft.join("meta"), "").unwrap(), Some("abc")),
        (|raft| fs::remove_file(raft.join("meta")).unwrap(), Some("abc")),
        (|raft| fs::remove_dir_all(raft.join("payloads")).unwrap(), Some("de")),
        (|raft| corrupt(raft, b"filler"), None),
        (|raft| fs::remove_file(raft.join("checkpoint")).unwrap(), None),
    ];
    in_parallel(cases, |(damage, salvaged)| {
        let (dir, config) = store();
        damage(&config.path);
        let before = read_tree(dir.path()).unwrap();
        let error = SessionLog::open(config.clone(), Arc::default()).err().unwrap().to_string();
        assert!(error.contains("store salvage") && error.contains("store discard"), "{error}");
        let findings = inspect::check(&config).unwrap();
        assert_eq!((findings.needs_salvage, findings.is_salvageable), (true, salvaged.is_some()), "{findings:?}");
        assert!(read_tree(dir.path()).unwrap() == before, "the store was changed");

        if let Some(topics) = salvaged {
            // The filler is lost only with the payload files.
            assert_eq!(findings.messages as usize, topics.len() + usize::from(topics.contains('a')));
        }

        let aside = match inspect::salvage(&config) {
            Ok((_, aside)) => aside,
            Err(_) => inspect::discard(&config).unwrap(),
        };
        assert!(read_tree(&aside).unwrap().into_values().eq(before.into_values()));
        let node = Node::single(config);
        assert_eq!(kept(&node), salvaged.unwrap_or_default(), "{error}");
        assert!(node.put("a", b"new"));
    });
}

#[test]
fn the_tools_leave_a_running_or_absent_store_alone() {
    let dir = TempDir::new().unwrap();
    let config = config(0, dir.path());
    assert!(inspect::check(&config).is_err() && files(dir.path()).is_empty());
    let _node = Node::single(config.clone());
    assert!(matches!(inspect::salvage(&config), Err(OpenError::Locked { .. })));
    assert!(matches!(inspect::discard(&config), Err(OpenError::Locked { .. })));
}
