//! A trusted session or an undeclared group becomes one of the backend's queues with its first message from a user.

mod expiry;
mod limits;

use ciqadamq_core::Revision;
use ciqadamq_session_state::*;

use crate::rig::chat::{ROOMY, chat_policy, device, worker};
use crate::rig::{Rig, SUPERUSER};
use crate::values::*;

const EXPIRY_SECS: u32 = 60;
const SECOND: Millis = 1000;
const HOUR: Millis = 3600 * SECOND;
const NONE: [&str; 0] = [];
const SHARED: &str = "$share/g/in";
const SHORT_QUEUES: Limits = Limits { queue_messages: 4, ..ROOMY };

/// The two ways in which a backend reads without a declaration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reading {
    Session,
    Group,
}

impl Reading {
    const BOTH: [Self; 2] = [Self::Session, Self::Group];

    /// The queue's name in the traces of discards.
    fn label(self) -> &'static str {
        if self == Self::Session { "backend" } else { "g/in" }
    }
}

fn rig_with(overflow: Overflow, limits: Limits) -> Rig {
    let policy = Policy { message_expiry_secs: EXPIRY_SECS, ..chat_policy(overflow, 256) };
    Rig::with_version(LATEST_VERSION, policy, limits)
}

fn clean_worker(client_id: &str) -> Attach {
    Attach { owner: owner(SUPERUSER, 1), ..clean(client_id) }
}

fn text_for(topic: &str, text: &str) -> Message {
    Message { expiry_secs: u32::MAX, ..message(topic, Q1, text) }
}

impl Rig {
    /// The backend takes one message at a time.
    fn start_backend(&mut self, reading: Reading) {
        let (attach, filter) = match reading {
            Reading::Session => (worker("backend"), "in"),
            Reading::Group => (clean_worker("backend"), SHARED),
        };
        self.connect(Attach { window: 1.try_into().unwrap(), ..attach }, 1);
        self.request("backend", Request::Subscribe(subscription(filter, Q1))).unwrap();
    }

    /// Leaves a protected queue without a consumer, which holds the text `first`.
    fn leave_backend(&mut self, reading: Reading) {
        self.start_backend(reading);
        self.write("ann", text_for("in", "first")).unwrap();
        self.disconnect("backend");
    }

    fn write(&mut self, sender: &str, message: Message) -> Result<Reply, Refusal> {
        if !self.connections.contains_key(sender) {
            self.connect(device(sender, sender), 1);
        }
        self.request(sender, Request::Publish(Box::new(message), None))
    }

    fn write_numbers(&mut self, sender: &str, range: std::ops::Range<usize>) {
        numbers(range).iter().for_each(|text| _ = self.write(sender, text_for("in", text)).unwrap());
    }

    /// Starts the backend, and returns all that it gets.
    fn backlog(&mut self, reading: Reading) -> Vec<String> {
        self.start_backend(reading);
        self.texts("backend")
    }

    fn input_queues(&self) -> usize {
        self.state().backend_queues().filter(|queue| queue.is_input_queue).count()
    }
}

#[test]
fn only_a_users_acknowledged_message_protects_a_queue_and_only_from_version_10_on() {
    for reading in Reading::BOTH {
        let mut rig = Rig::with_version(9, chat_policy(Overflow::Refuse, 256), SHORT_QUEUES);
        rig.subscriber(device("bob", "bob"), &["in", "$share/users/in"]);
        rig.connect(worker("watcher"), 1);
        rig.request("watcher", Request::Subscribe(subscription("in", Q0))).unwrap();
        rig.start_backend(reading);
        rig.write_numbers("ann", 0..1);
        rig.version = 10;
        rig.commit(Vec::new());
        rig.write(SUPERUSER, text_for("in", "of the backend")).unwrap();
        rig.write("ann", message("in", Q0, "typing")).unwrap();
        assert_eq!(rig.input_queues(), 0);
        rig.write_numbers("ann", 1..2);
        assert_eq!(rig.input_queues(), 1);
    }
}

#[test]
fn a_users_will_protects_a_queue() {
    let mut rig = rig_with(Overflow::Refuse, SHORT_QUEUES);
    rig.start_backend(Reading::Session);
    rig.connect(Attach { will: will("gone", 0), ..device("ann", "ann") }, 1);
    rig.node.detach(rig.connections.remove("ann").unwrap(), LOST);
    rig.settle();
    let epoch = rig.state().due_will("ann").unwrap().epoch;
    let message = Some(Box::new(text_for("in", "gone")));
    rig.node.submit(Command::PublishWill { client_id: "ann".into(), epoch, message }).unwrap();
    rig.settle();
    assert_eq!(rig.input_queues(), 1);
}

#[test]
fn a_protected_queue_keeps_all_its_messages_through_a_crash_and_a_restore() {
    for reading in Reading::BOTH {
        let mut rig = rig_with(Overflow::DropOldest, SHORT_QUEUES);
        rig.start_backend(reading);
        rig.write_numbers(SUPERUSER, 0..3);
        rig.write_numbers("ann", 3..10);
        rig.crash();
        rig.advance(10 * SECOND);
        rig.write_numbers(SUPERUSER, 10..20);
        let mut restored = rig.restored();
        restored.write_numbers(SUPERUSER, 20..30);
        assert_eq!(restored.backlog(reading), numbers(0..30), "{reading:?}");
        assert_eq!(rig.backlog(reading), numbers(0..20), "{reading:?}");
    }
}

#[test]
fn a_client_that_has_stopped_reading_keeps_its_whole_queue() {
    let mut rig = rig_with(Overflow::Refuse, SHORT_QUEUES);
    rig.start_backend(Reading::Session);
    rig.write_numbers("ann", 0..20);
    rig.node.detach(rig.connections.remove("backend").unwrap(), Detach { truncate: true, ..LOST });
    rig.settle();
    assert_eq!(rig.backlog(Reading::Session), numbers(0..20));
}

#[test]
fn a_group_outlasts_the_revocation_of_its_members_and_ends_when_it_is_abandoned() {
    let mut policy = chat_policy(Overflow::Refuse, 256);
    policy.message_expiry_secs = u32::MAX;
    let mut rig = Rig::with_version(LATEST_VERSION, policy, SHORT_QUEUES);
    rig.start_backend(Reading::Group);
    rig.write_numbers("ann", 0..10);
    rig.node
        .submit(Command::Revoke { username: SUPERUSER.into(), before: Revision(2), clear_retained: false })
        .unwrap();
    rig.reply().unwrap();
    let id = rig.state().backend_queues().next().unwrap().id;
    assert_eq!(rig.state().first_loss(id), Some((rig.now + HOUR, DiscardCause::GroupEnded)));

    rig.advance(HOUR - 1);
    assert_eq!(rig.write("ann", text_for("in", "last")), Ok(Reply::Published(1)));
    rig.advance(60 * SECOND);
    assert_eq!(rig.write("ann", text_for("in", "late")), Ok(Reply::Published(0)));
    assert_eq!((rig.discarded("g/in", "group_ended"), rig.state().ended_groups().len()), (11, 1));
    rig.advance(60 * SECOND);
    assert_eq!(rig.state().next_deadline().filter(|at| *at < rig.now + 60 * SECOND), None);
}

#[test]
fn a_declaration_takes_over_the_group_and_a_deletion_ends_it() {
    let change = |change| Operation::ChangeGroup(subscription(SHARED, Q1).key, Box::new(change));
    let mut rig = rig_with(Overflow::Refuse, SHORT_QUEUES);
    rig.leave_backend(Reading::Group);
    let mut deleted = rig.restored();
    assert_eq!(deleted.operate(change(GroupChange::Delete)), Ok(Reply::Discarded(1)));
    assert_eq!(deleted.input_queues(), 0);

    assert_eq!(rig.operate(change(GroupChange::Declare(GroupDeclaration::default()))), Ok(Reply::Existed(false)));
    (0..3).for_each(|_| rig.advance(HOUR));
    assert_eq!(rig.backlog(Reading::Group), ["first"]);
}

#[test]
fn a_session_that_loses_its_trust_is_a_devices_again() {
    let mut rig = rig_with(Overflow::Refuse, SHORT_QUEUES);
    rig.leave_backend(Reading::Session);
    rig.write_numbers("ann", 0..3);
    assert_eq!(rig.try_connect(Attach { window: 1.try_into().unwrap(), ..worker("backend") }, CLIENT), Ok(()));
    assert_eq!(rig.input_queues(), 0);
    rig.advance(Millis::from(EXPIRY_SECS) * SECOND);
    assert_eq!(rig.texts("backend"), NONE);
}

#[test]
fn a_declared_group_has_no_member_at_qos_0() {
    let declare =
        Operation::ChangeGroup(subscription(SHARED, Q1).key, Box::new(GroupChange::Declare(Default::default())));
    let join = |rig: &mut Rig| {
        rig.connect(worker("hasty"), 1);
        rig.request("hasty", Request::Subscribe(subscription(SHARED, Q0)))
    };
    for version in [9, 10] {
        let mut rig = Rig::with_version(version, chat_policy(Overflow::Refuse, 256), ROOMY);
        join(&mut rig).unwrap();
        rig.operate(declare.clone()).unwrap();
        assert_eq!(rig.connections.contains_key("hasty"), version == 9);
        rig.version = 10;
        rig.commit(Vec::new());
        assert!(!rig.connections.contains_key("hasty"));
        rig.write_numbers("ann", 0..3);
        assert_eq!(join(&mut rig), Err(Refusal::MayNotJoin));
        assert_eq!(rig.backlog(Reading::Group), numbers(0..3));
    }
}
