//! The data directories that d2901d0 wrote. `tests/fixtures/README.md` lists their contents.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use ciqadamq_codec::{decode_connection, from_subscription, to_subscription};
use ciqadamq_core::{Condition, Health};
use ciqadamq_session_state::{Blob, Import, RetainHandling};
use tempfile::TempDir;

use super::extract;
use super::replica::{Replica, open, steps};
use crate::OldStore;

fn unpack(name: &str) -> (TempDir, PathBuf) {
    let root = extract(&format!("../../tests/fixtures/d2901d0/{name}.tar.gz"), &[]);
    let dir = root.path().join("data/sessions");
    (root, dir)
}

/// Interrupts the import after each step and repeats it, and checks the contents that all fixtures share.
fn check(names: &[&str], more: impl Fn(&mut Replica)) {
    let (roots, dirs): (Vec<_>, Vec<_>) = names.iter().map(|name| unpack(name)).unzip();
    let ids: BTreeMap<String, Vec<u16>> =
        serde_json::from_slice(&fs::read(roots[0].path().join("packet-ids.json")).unwrap()).unwrap();
    let (first, again) = (steps(&dirs), steps(&dirs));
    let whole = Replica::default().import(&first);
    for done in 0..=first.len() {
        let mut replica = Replica::default().import(&first[..done]).import(&again);
        assert_eq!(replica.payloads, whole.payloads, "interrupted after {done} steps");
        for (client_id, subscription_ids) in [("v3", &[][..]), ("v5", &[5])] {
            assert_eq!(replica.resume(client_id), ["PUBREL", "in flight 1", "in flight 2", "queued 1", "queued 2"]);
            let window = || replica.state.session(client_id).unwrap().in_flight();
            assert_eq!(window().take(3).map(|(id, _)| id.get()).collect::<Vec<_>>(), ids[client_id]);
            assert_eq!(window().map(|(_, delivery)| delivery.qos as u8).collect::<Vec<_>>(), [2, 1, 2, 1, 2]);
            assert!(window().skip(1).all(|(_, delivery)| delivery.subscription_ids() == subscription_ids));
        }
        assert_eq!(replica.resume("worker"), ["queued"]);
        assert_eq!(replica.resume("receiver"), ["unreleased"]);
        let retained = replica.state.retained("state/#", 0).map(|(_, retained)| replica.text(&retained.delivery));
        assert_eq!(retained.collect::<Vec<_>>(), ["current"]);
        let (_, updates) = replica.state.retained("updates", 0).next().unwrap();
        assert_eq!(&*updates.owner.as_ref().unwrap().username, "ua-token");
        more(&mut replica);
    }
}

#[test]
fn a_single_node_is_imported_wherever_it_is_interrupted() {
    for name in ["stopped", "killed", "checkpointed"] {
        check(&[name], |replica| assert_eq!(replica.state.session_count(), 9));
    }
}

#[test]
fn three_nodes_are_imported_wherever_they_are_interrupted() {
    check(&["cluster-node1", "cluster-node2", "cluster-node3"], |replica| {
        for client_id in ["node2", "node3"] {
            assert_eq!(replica.resume(client_id), ["before", "waiting 1", "waiting 2", "waiting 1", "waiting 2"]);
        }
    });
}

#[test]
fn wills_options_and_unreleased_messages_are_kept() {
    let (_root, dir) = unpack("killed");
    let session = |(_, step)| if let Import::Session(it) = step { Some((it.client_id.clone(), it)) } else { None };
    let sessions: BTreeMap<_, _> = steps(&[dir]).into_iter().filter_map(session).collect();
    let delay = |name| sessions[name].will.as_ref().map(|will| will.delay_secs);
    assert_eq!(["discarded", "online", "due", "distant"].map(delay), [None, Some(0), Some(60), Some(u32::MAX)]);
    let has_will = |blob: &Blob| decode_connection(&blob.0).unwrap().last_will().is_some();
    assert!(has_will(&sessions["due"].will.as_ref().unwrap().content) && !has_will(&sessions["due"].details));
    assert_eq!(sessions["sender"].inbound.keys().map(|id| id.get()).collect::<Vec<_>>(), [77]);
    let [shared, no_local, qos_0, as_published] = &sessions["worker"].subscriptions[..] else { panic!("not four") };
    assert_eq!((&*shared.key.filter, shared.key.share.as_deref()), ("jobs/+", Some("workers")));
    assert!(no_local.options.no_local && as_published.options.retain_as_published);
    assert_eq!((qos_0.options.retain_handling, qos_0.options.id.unwrap().get()), (RetainHandling::Never, 268_435_455));
    for subscription in sessions.values().flat_map(|session| &session.subscriptions) {
        assert_eq!(&to_subscription(&from_subscription(subscription)), subscription);
    }
}

#[test]
fn a_finished_store_is_skipped_and_keeps_its_contents() {
    let (root, dir) = unpack("stopped");
    let before = steps(&[&dir]);
    open(&dir, 1).unwrap().finish().unwrap();
    assert!(open(&dir, 1).is_none());
    fs::remove_file(dir.join("imported")).unwrap();
    assert_eq!(steps(&[&dir]), before);
    let missing = root.path().join("missing");
    assert!(open(&missing, 1).is_none() && !missing.exists());
}

#[test]
fn a_damaged_store_is_set_aside_without_the_session_log() {
    let ((_root, dir), health) = (unpack("stopped"), Health::new());
    fs::create_dir(dir.join("raft")).unwrap();
    fs::remove_dir_all(dir.join("log")).unwrap();
    assert!(OldStore::open(&dir, 1, Duration::ZERO, &health).unwrap().is_none());
    let condition = &health.conditions()["session-store-damage"];
    assert!(matches!(condition, Condition::Degraded(text) if text.contains("sessions.corrupt-")));
    assert!(open(&dir, 1).is_none());
    assert_eq!(fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>(), ["raft"]);
}
