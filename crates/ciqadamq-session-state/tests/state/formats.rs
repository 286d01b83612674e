//! The encodings of each cluster version, and the changes that an earlier version refuses.

use ciqadamq_session_state::*;

use crate::groups::{SHARED, key};
use crate::rig::chat::{ROOMY, chat_policy, device, rig, worker};
use crate::rig::{Rig, policy};
use crate::values::*;
use crate::work_queues::REFUSAL;

#[test]
fn the_formats_of_version_3_do_not_change() {
    let mut rig = Rig::new(policy(1, 1), LIMITS);
    rig.subscriber(expiring_device("backend", "root"), &["$events/#"]);
    rig.subscriber(expiring_device("phone", "ann"), &["t"]);
    rig.node.expect_successor(&rig.store.state, rig.connections["phone"]);
    rig.disconnect("phone");
    rig.publish(message("t", Q1, "purged")).unwrap();
    rig.operate(Operation::Purge(rig.state().session("phone").unwrap().handle())).unwrap();
    rig.publish(message("t", Q1, "kept")).unwrap();
    for secs in [0, 60] {
        rig.operate(Operation::Delay(Box::new(Delay { message: message("t", Q1, "later"), secs, publisher: None })))
            .unwrap();
    }
    let (due, _) = rig.state().delayed_after(None).next().unwrap();
    rig.operate(Operation::PublishDelayed(due, None)).unwrap();
    let restored = rig.restored();
    rig.crash();
    rig.step();
    assert!(rig.state().has_work());
    let snapshot = rig.state().encode(GROUP).unwrap();
    assert_eq!(
        [&rig.log, &restored.log, &snapshot].map(|bytes| crc32fast::hash(bytes)),
        [1547452649, 1459359389, 4248197999]
    );
}

#[test]
fn version_2_refuses_the_changes_of_version_3() {
    assert!(Change::encode_all(GROUP, 2, &[Change::Configure(Box::default())]).is_err());
}

#[test]
fn a_snapshot_keeps_its_index_while_the_state_changes() {
    let mut rig = Rig::new(policy(1, 100), LIMITS);
    rig.subscriber(persistent("phone"), &["t"]);
    rig.publish_numbers("t", Q1, 0..3);
    let expected = rig.state().encode(GROUP).unwrap();
    let snapshot = rig.state().snapshot();
    let records = vec![Record::NodeDown(rig.process)];
    let entry = Entry { leader: rig.process, time: rig.now, limits: LIMITS, records };
    drop(rig.store.state.apply(rig.state().applied() + 1, &entry));
    assert_ne!(rig.state().encode(GROUP).unwrap(), expected);
    let mut written = Vec::new();
    snapshot.write(GROUP, &mut written).unwrap();
    assert_eq!(written, expected);
    let full = snapshot.write(GROUP, &mut [0; 10][..]).unwrap_err();
    assert_eq!(full.kind(), std::io::ErrorKind::WriteZero, "the writer's error is kept");
}

#[test]
fn version_3_refuses_the_changes_of_version_4() {
    let operation = Operation::ForgetPresence("ann".into());
    let process = Process { node: 1, boot: 1 };
    let operation = Change::Operation { process, sequence: 1, identities: Identities::default(), operation };
    for change in [operation, Change::ConfigureDelivery(DeliveryPolicy::default())] {
        assert!(Change::encode_all(GROUP, 3, std::slice::from_ref(&change)).is_err());
        assert!(Change::encode_all(GROUP, 4, &[change]).is_ok());
    }
}

#[test]
fn the_formats_of_version_4_do_not_change() {
    let mut rig = Rig::with_version(4, chat_policy(Overflow::DropOldest, 2), Limits { queue_messages: 1, ..ROOMY });
    rig.configure(|policy| {
        policy.affinity = Some(Affinity::Topic);
        policy.push_wait_secs = 10;
    });
    rig.subscriber(worker("backend"), &["$share/g/$events/#"]);
    rig.offline("ann");
    rig.subscriber(device("bob", "bob"), &["bob", "fanout/#"]);
    for topic in ["ann", "ann", "bob", "fanout/x", "fanout/x"] {
        rig.publish(message(topic, Q1, "text")).unwrap();
    }
    rig.node.delay(rig.connections["bob"], message("ann", Q1, "later"), 60, None).unwrap();
    rig.reply().unwrap();
    rig.retry_loop();
    rig.send("", "work", "job").unwrap();
    rig.reject_next("work");
    let snapshot = rig.state().encode(GROUP).unwrap();
    let checksums = [&rig.log, &rig.restored().log, &snapshot].map(|bytes| crc32fast::hash(bytes));
    assert_eq!(checksums, [1_203_216_665, 94_340_205, 921_633_279]);
}

#[test]
fn version_4_refuses_the_changes_of_version_5() {
    let change = Change::ConfigureAccounts(AccountPolicy::default());
    assert!(Change::encode_all(GROUP, 4, std::slice::from_ref(&change)).is_err());
    assert!(Change::encode_all(GROUP, 5, &[change]).is_ok());
}

#[test]
fn version_5_refuses_the_changes_of_version_6() {
    let operation = Operation::Publish(None, Box::new(Publication::new(message("a", Q1, "text"))));
    let process = Process { node: 1, boot: 1 };
    let operation = Change::Operation { process, sequence: 1, identities: Identities::default(), operation };
    for change in [operation, Change::ConfigureBackend(BackendPolicy::default())] {
        assert!(Change::encode_all(GROUP, 5, std::slice::from_ref(&change)).is_err());
        assert!(Change::encode_all(GROUP, 6, &[change]).is_ok());
    }
}

#[test]
fn version_6_refuses_the_changes_of_version_7() {
    let saved = SavedExtra::DeclaredGroup(key(SHARED), GroupDeclaration::default(), Vec::new());
    let process = Process { node: 1, boot: 1 };
    for operation in [
        Operation::ChangeGroup(key(SHARED), Box::new(GroupChange::Delete)),
        Operation::Restore(Box::new(([1; 32], 0, saved))),
        Operation::ChangeUserid("ann".into(), Box::new(UseridChange::LogOut)),
        Operation::Restore(Box::new(([1; 32], 0, SavedExtra::Bans(Vec::new())))),
    ] {
        let change = Change::Operation { process, sequence: 1, identities: Identities::default(), operation };
        assert!(Change::encode_all(GROUP, 6, std::slice::from_ref(&change)).is_err());
        assert!(Change::encode_all(GROUP, 7, &[change]).is_ok());
    }
}

#[test]
fn version_7_refuses_the_changes_of_version_8() {
    let mut rig = rig(Overflow::Refuse, ROOMY);
    rig.connect(worker("w"), 1);
    let operations = [
        Operation::ChangeGroup(key(SHARED), Box::new(GroupChange::DeclareWork(GroupDeclaration::default(), None))),
        Operation::Nack(rig.state().session("w").unwrap().handle(), vec![(0, REFUSAL)]),
        Operation::Restore(Box::new(([1; 32], 0, SavedExtra::IdempotencyKeys(Vec::new())))),
    ];
    let propose = |operation| Change::Operation {
        process: rig.process,
        sequence: 1,
        identities: Identities::default(),
        operation,
    };
    for change in operations.map(propose).into_iter().chain([Change::ConfigureKeys(1)]) {
        assert!(Change::encode_all(GROUP, 7, std::slice::from_ref(&change)).is_err());
        assert!(Change::encode_all(GROUP, 8, &[change]).is_ok());
    }
}
