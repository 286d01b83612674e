//! What the operator can learn about the losses of undeclared groups.

use ciqadamq_session_state::*;

use super::{LABEL, SHARED, expiring_rig, key};
use crate::rig::chat::{ROOMY, chat_policy, worker};
use crate::rig::{Rig, SUPERUSER};
use crate::values::*;

#[test]
fn only_the_backends_group_ends_with_a_cause_of_its_own() {
    let cases = [(7, SUPERUSER, "group_ended"), (7, "ann", "ended"), (6, SUPERUSER, "ended")];
    for (version, user, cause) in cases {
        let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, 256), ROOMY);
        rig.subscriber(Attach { owner: owner(user, 1), ..clean("member") }, &[SHARED]);
        rig.send_input(0..3);
        rig.disconnect("member");
        rig.advance(2000);
        assert_eq!((rig.waiting(), rig.discarded(LABEL, cause)), (None, 3));
    }
}

#[test]
fn the_first_loss_is_the_earliest_of_expiry_abandonment_and_the_end_of_the_last_session() {
    let mut rig = expiring_rig();
    let start = rig.now;
    let first_loss = |rig: &Rig| rig.state().first_loss(rig.state().share(&key(SHARED)).unwrap());
    rig.subscriber(worker("backend"), &[SHARED]);
    assert_eq!(first_loss(&rig), None);
    rig.disconnect("backend");
    assert_eq!(first_loss(&rig), Some((start + HOUR, DiscardCause::Abandoned)));
    rig.connect(Attach { expiry_secs: 600, ..worker("backend") }, 100);
    rig.disconnect("backend");
    assert_eq!(first_loss(&rig), Some((start + 602_000, DiscardCause::GroupEnded)));
    rig.send_input(0..1);
    assert_eq!(first_loss(&rig), Some((start + 60_000, DiscardCause::Expired)));
    rig.declare_group(|_| {}).unwrap();
    assert_eq!(first_loss(&rig), None);
}
