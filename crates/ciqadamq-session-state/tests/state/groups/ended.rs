//! What the state remembers and reports when the backend's groups and sessions end.

use ciqadamq_session_state::*;

use super::{SHARED, expiring_rig, key};
use crate::rig::chat::{ROOMY, chat_policy, worker};
use crate::rig::{Rig, SUPERUSER};
use crate::values::*;

impl Rig {
    fn end_group(&mut self, user: &str, shared: &str) {
        self.subscriber(Attach { owner: owner(user, 1), ..clean("member") }, &[shared]);
        self.disconnect("member");
        self.advance(2000);
    }
}

#[test]
fn only_the_backends_undeclared_group_is_remembered_and_only_from_version_7_on() {
    for (version, user, count) in [(7, SUPERUSER, 1), (7, "ann", 0), (6, SUPERUSER, 0)] {
        let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, 256), ROOMY);
        rig.end_group(user, SHARED);
        assert_eq!(rig.state().ended_groups().len(), count);
        assert!(!rig.state().reaches_backend("in", ""));
    }
}

#[test]
fn an_ended_group_is_forgotten_when_it_is_deleted_or_the_backend_has_its_filter_again() {
    let mut rig = expiring_rig();
    rig.end_group(SUPERUSER, SHARED);
    assert_eq!(rig.change_group(SHARED, GroupChange::Delete), Ok(Reply::Discarded(0)));
    assert_eq!(rig.change_group(SHARED, GroupChange::Delete), Ok(Reply::NotFound));

    rig.end_group(SUPERUSER, SHARED);
    rig.declare_group(|_| {}).unwrap();
    rig.change_group(SHARED, GroupChange::Delete).unwrap();
    assert_eq!(rig.state().ended_groups(), []);

    rig.end_group(SUPERUSER, SHARED);
    rig.subscriber(Attach { owner: owner("ann", 1), ..clean("phone") }, &["$share/phones/in"]);
    assert_eq!((rig.state().ended_groups(), rig.state().reaches_backend("in", "")), (&[key(SHARED)][..], false));
    rig.subscriber(worker("backend"), &["$share/renamed/in"]);
    rig.end_group(SUPERUSER, SHARED);
    assert_eq!((rig.state().ended_groups(), rig.state().reaches_backend("in", "")), (&[][..], true));
}

#[test]
fn the_newest_hundred_groups_are_remembered() {
    let mut rig = expiring_rig();
    (0..101).for_each(|number| rig.end_group(SUPERUSER, &format!("$share/g/{number}")));
    assert_eq!((rig.state().ended_groups().len(), &rig.state().ended_groups()[0]), (100, &key("$share/g/1")));
}

#[test]
fn a_declared_group_needs_a_worker_whatever_its_limits() {
    let mut rig = expiring_rig();
    rig.declare_group(|group| group.messages_max = std::num::NonZeroU64::new(2)).unwrap();
    assert_eq!(Vec::from_iter(rig.state().backend_queues().map(|group| group.needs_consumer)), [true]);
}

#[test]
fn a_restored_session_is_still_known_as_the_backends() {
    let mut rig = expiring_rig();
    rig.subscriber(worker("backend"), &["in"]);
    rig.subscriber(Attach { owner: owner("ann", 1), ..worker("phone") }, &["in"]);
    let rig = rig.restored();
    assert_eq!(["backend", "phone"].map(|name| rig.state().session(name).unwrap().is_trusted()), [true, false]);
}
