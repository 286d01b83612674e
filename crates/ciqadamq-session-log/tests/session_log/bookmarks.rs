//! A bookmark defers the release of its payload on one node.

use ciqadamq_session_log::Durability::Fsync;
use tempfile::TempDir;

use crate::cluster::Cluster;
use crate::node::*;

const TEXT: &[u8] = b"the bookmarked text";

#[test]
fn a_released_payload_moves_to_a_file_stays_out_of_copies_and_is_freed_with_its_last_bookmark() {
    let dir = TempDir::new().unwrap();
    let node = Node::single(config(0, dir.path()));
    let picture = TEXT.repeat(100_000);
    node.put("picture", &picture);
    let released = node.log.state().payloads().next().unwrap();
    let [first, second] = ["picture"; 2].map(|topic| node.bookmark(topic));
    node.put("picture", b"1");
    drop(first);
    node.checkpoint();

    let payload = second.payload().unwrap();
    assert!(payload.cached().is_none());
    assert_eq!(payload.read_unverified(1000..1100).unwrap(), picture[1000..1100]);
    assert!(payload.read_unverified(0..picture.len() + 1).is_err());
    let (state, captured) = node.log.capture();
    assert!(state.payloads().all(|id| captured.get(id).is_some()));
    assert!(captured.get(released).is_none());

    drop((payload, second));
    eventually(|| size(&dir.path().join("raft/payloads")) < picture.len() as u64);
}

#[test]
fn a_bookmark_follows_a_repair_and_ends_if_no_node_has_a_copy_any_more() {
    for is_released in [false, true] {
        let cluster = Cluster::new(3, Fsync);
        let topic = str::from_utf8(TEXT).unwrap();
        cluster.store(&[topic]);
        let bookmark = cluster[1].bookmark(topic);
        if is_released {
            (0..2).for_each(|_| assert!(cluster[1].put(topic, b"1")));
            // A follower that is behind would still supply its copy.
            cluster.check();
        }
        corrupt(&cluster.payload_dir(1), TEXT);
        eventually(|| bookmark.payload().is_none_or(|payload| payload.read().is_ok()));
        assert_eq!(bookmark.payload().is_none(), is_released);
    }
}

#[test]
fn a_snapshot_ends_a_bookmark_which_then_leaves_later_ones_alone() {
    let cluster = Cluster::new(3, Fsync);
    let [leader, _, late] = cluster.roles();
    cluster[leader].put("picture", TEXT);
    cluster.check();
    let earlier = cluster[late].bookmark("picture");
    let paused = cluster[late].pause();
    cluster.purge_log(leader);
    drop(paused);
    cluster.check();

    let later = cluster[late].bookmark("picture");
    assert!(earlier.payload().is_none());
    drop(earlier);
    cluster[leader].put("picture", b"1");
    cluster.check();
    assert_eq!(*later.payload().unwrap().read().unwrap().0, *TEXT);
}
