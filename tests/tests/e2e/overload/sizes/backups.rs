//! A backup needs much less memory than the state that it saves.

use ciqadamq_tests::{Broker, Cgroup};

use super::command::run;
use super::definitions::queues;
use super::{MB, Node, in_cgroups, options};

#[test]
fn a_backup_copies_one_queue_at_a_time() {
    let node = Node::start();
    node.command(&["backup", "warm-up"], None);
    back_up_queues(&node, 10_000, None);
}

#[test]
#[ignore = "needs the right to create a cgroup"]
fn in_a_cgroup_a_backup_of_45_000_queues_kills_no_node() {
    in_cgroups(|node, cgroup| back_up_queues(node, 45_000, Some(cgroup)));
}

fn back_up_queues(node: &Node, count: usize, cgroup: Option<&Cgroup>) {
    node.define(&queues(count));
    let path = node.broker.dir().join("backup");
    let path = path.to_str().unwrap();
    // A queue takes about 900 bytes in the state.
    node.within(500 * count as u64 + 3 * MB, "backup", || node.command(&["backup", path], cgroup));

    let restored = Broker::start(options());
    let restore = run(restored.dir(), &["restore", path, "--config", restored.config().to_str().unwrap()], None);
    assert_eq!(restore.code, Some(0), "{}", restore.stderr);
    assert_eq!(restored.rest.get(&format!("/api/v1/queues/q{}", count - 1)).status, 200);
}
