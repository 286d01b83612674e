//! Upgrades of the three-node fixture of 2.0.0 that do not go smoothly.

use ciqadamq_tests::fixtures::Release;
use ciqadamq_tests::{Broker, WAIT, eventually_within, request};

use super::data::{check_cluster, unpack_cluster};

/// `None` until the node has opened its API and its session log.
fn applied_index(node: &Broker) -> Option<u64> {
    request(node.rest.addr, "GET", "/health", &[], None).ok()?;
    Some(node.rest.metric("ciqadamq_sessions_raft_applied_index", &[]) as u64).filter(|index| *index > 0)
}

/// Kills each node, then all of them, as soon as the log has advanced. The import starts with the log's first entries.
#[test]
fn interrupted_import_loses_and_repeats_nothing() {
    let mut cluster = unpack_cluster(Release::V2_0);
    cluster.ids().for_each(|node| cluster[node].spawn());
    let mut reached = 0;
    for victims in [&[1][..], &[2], &[3], &[1, 2, 3]] {
        let node = &cluster[victims[0]];
        reached = eventually_within(4 * WAIT, "the session log advances", || {
            applied_index(node).filter(|index| *index > reached || node.is_ready())
        });
        victims.iter().for_each(|node| cluster.kill(*node));
        println!("killed {victims:?} at index {reached}");
        victims.iter().for_each(|node| cluster[*node].spawn());
    }
    cluster.wait_ready();
    check_cluster(&cluster);
}
