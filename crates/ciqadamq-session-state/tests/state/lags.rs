//! The nodes that lack acknowledged messages for their clean sessions.

use ciqadamq_session_state::*;

use crate::rig::Rig;
use crate::rig::chat::ROOMY;

const OTHER: NodeId = 9;

fn report(rig: &mut Rig, is_behind: bool, missed_until: Option<Millis>) {
    let report = LagReport { node: OTHER, is_behind, missed_until };
    assert_eq!(rig.operate(Operation::ReportLag(report)), Ok(Reply::Done));
}

fn restart(rig: &mut Rig) {
    rig.crash();
    rig.settle();
}

fn rig() -> Rig {
    Rig::with_version(10, Policy::default(), ROOMY)
}

#[test]
fn a_node_misses_messages_if_their_sender_dies_while_it_is_behind() {
    let mut rig = rig();
    report(&mut rig, true, None);
    assert_eq!(rig.state().missed_until(OTHER), None);
    restart(&mut rig);
    let missed_until = rig.state().missed_until(OTHER);
    assert!(missed_until.is_some());

    rig.advance(1000);
    restart(&mut rig);
    assert_eq!(rig.state().missed_until(OTHER), missed_until, "the next process has held nothing");
}

#[test]
fn a_node_that_has_caught_up_misses_only_the_dropped_messages() {
    let mut rig = rig();
    rig.advance(1000);
    report(&mut rig, true, None);
    report(&mut rig, false, Some(7));
    restart(&mut rig);
    assert_eq!(rig.state().missed_until(OTHER), Some(7));
}
