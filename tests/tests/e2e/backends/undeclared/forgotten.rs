//! A forgotten session or group must stop nobody, although it is one of the backend's queues.

use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::{Account, BrokerOptions, Cluster, eventually};

use super::*;

const STORE_MESSAGES: usize = 100;

fn small_store() -> BrokerOptions {
    BrokerOptions::new().set("mqtt.msg_max_msgs", STORE_MESSAGES as i64)
}

/// Leaves what `mosquitto_sub -c -q 1 -t '#'` leaves, and a group whose only member had a clean session.
fn forget_watchers(node: &Broker, root: &Account, sender: &mut Client) {
    node.leave_session(root, "forgotten", &["#"]);
    let mut member = node.clean_client(root, "member");
    member.subscribe(&["$share/forgotten/#"]);
    assert_eq!(code_for(sender, TOPIC), 0);
    member.disconnect();
    node.rest.wait_gone("member");
}

/// Sends twice as many texts as the store holds. The backend answers each, and also writes to a user without a session.
#[track_caller]
fn chat(sender: &mut Client, worker: &mut Client, reader: &mut Client) {
    for _ in 0..2 * STORE_MESSAGES {
        assert_eq!(code_for(sender, TOPIC), 0);
        worker.expect(TOPIC, "text");
        worker.publish_ok("chat/bob/inbox", "text", 1);
        worker.publish_ok("chat/nobody/inbox", "text", 1);
        reader.expect("chat/bob/inbox", "text");
    }
}

fn reader(node: &Broker) -> Client {
    let mut reader = node.resume_session(&node.user("bob"), "bob");
    reader.subscribe(&["chat/bob/#"]);
    reader
}

#[test]
fn they_stop_nobody_beside_any_kind_of_working_backend() {
    for (filter, is_persistent) in [(TOPIC, false), (TOPIC, true), ("$share/workers/chatsync", false)] {
        let broker = Broker::start(small_store());
        let (root, mut ann) = (broker.superuser("root"), phone(&broker, "ann"));
        forget_watchers(&broker, &root, &mut ann);
        let connect = if is_persistent { Broker::resume_session } else { Broker::clean_client };
        let mut worker = connect(&broker, &root, "worker");
        worker.subscribe(&[filter]);
        chat(&mut ann, &mut worker, &mut reader(&broker));

        let problem = broker.rest.wait_for_problem("discarded", "forgotten").to_string();
        assert!(problem.contains("while it has no consumer"), "{problem}");
        broker.cli("sessions kick forgotten", 0);
        assert_eq!(code_for(&mut ann, TOPIC), 0);
    }
}

#[test]
fn they_stop_nobody_beside_a_clean_backend_on_another_node() {
    let cluster = Cluster::start_lean(2, |_| small_store());
    cluster.wait_session_voters(&[1, 2]);
    cluster[1].rest.wait_for_cluster_version(10);
    let (root, mut ann) = (cluster[1].superuser("root"), phone(&cluster[1], "ann"));
    forget_watchers(&cluster[1], &root, &mut ann);
    let mut worker = cluster[2].clean_client(&root, "worker");
    worker.subscribe(&[TOPIC]);
    chat(&mut ann, &mut worker, &mut reader(&cluster[1]));
}

#[test]
fn an_absent_backend_refuses_the_texts_that_only_it_takes_and_loses_none() {
    let broker = Broker::start(small_store());
    let (root, mut ann) = (broker.superuser("root"), phone(&broker, "ann"));
    broker.leave_session(&root, "worker", &["#"]);
    let accepted = (0..=STORE_MESSAGES).take_while(|_| code_for(&mut ann, TOPIC) == 0).count();
    assert!((STORE_MESSAGES / 2..STORE_MESSAGES).contains(&accepted), "{accepted}");
    assert_eq!(code_for(&mut ann, TOPIC), QUOTA_EXCEEDED);
    let mut worker = broker.resume_session(&root, "worker");
    (0..accepted).for_each(|_| _ = worker.expect(TOPIC, "text"));
}

#[test]
fn status_blames_a_refusal_on_the_absent_backend_and_not_on_a_watcher() {
    let broker = Broker::start(BrokerOptions::new().set("limits.input_messages_per_user", 5));
    let (root, mut ann) = (broker.superuser("root"), phone(&broker, "ann"));
    broker.leave_session(&root, "worker", &[TOPIC]);
    broker.leave_session(&root, "forgotten", &["#"]);
    assert_eq!((0..10).take_while(|_| code_for(&mut ann, TOPIC) == 0).count(), 5);
    let refusal = eventually("the refusal is listed", || {
        let problems = broker.rest.get("/api/v1/problems").json().to_string();
        Some(problems.split_once("was refused")?.1.split_once(", last")?.0.to_owned())
    });
    assert!(refusal.ends_with("in the session worker"), "{refusal}");
}
