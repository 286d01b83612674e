//! Which resumed sessions must wait for all nodes when they repeat a subscription.

use ciqadamq_session_state::*;

use crate::rig::{Rig, node};
use crate::values::*;

#[test]
fn a_session_is_rerouted_only_if_it_has_just_left_another_node() {
    for (next_node, absence_millis, is_rerouted) in [(2, 100, true), (2, 3000, false), (1, 100, false)] {
        let mut rig = Rig::with_version(LATEST_VERSION, Policy::default(), LIMITS);
        rig.subscriber(persistent("phone"), &["chat"]);
        rig.disconnect("phone");
        rig.advance(absence_millis);
        rig.process = Process { node: next_node, boot: 2 };
        rig.node = node(rig.process);
        rig.settle();
        rig.rerouted.clear();
        rig.connect(persistent("phone"), 10);
        assert_eq!(!rig.rerouted.is_empty(), is_rerouted, "node {next_node} after {absence_millis} ms");
    }
}
