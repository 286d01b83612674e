//! The backend reads the users' topic with a persistent session.

use ciqadamq_tests::chatsync::{numbers, send};
use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::{BrokerOptions, eventually};
use serde_json::json;

use super::*;

#[test]
fn one_users_flood_displaces_nobodys_texts_also_through_a_crash_and_a_restore() {
    let mut broker = Broker::start_default();
    let backend = broker.superuser("backend");
    broker.leave_session(&backend, "worker", &[TOPIC]);
    send(&mut phone(&broker, "ann"), 0..5);
    send(&mut phone(&broker, "bob"), 5..1105);
    broker.kill9();
    broker.start_again();
    broker.cli("backup site.backup", 0);
    assert_eq!(texts(&mut broker.resume_session(&backend, "worker")), numbers(0..1105));

    let restored = Broker::start_default();
    restored.cli(&format!("restore {}", broker.dir().join("site.backup").display()), 0);
    send(&mut restored.clean_client(&backend, "sender"), 1105..1110);
    assert_eq!(texts(&mut restored.resume_session(&backend, "worker")), numbers(0..1110));
}

#[test]
fn a_new_password_keeps_the_texts_unless_the_operator_says_otherwise() {
    let broker = Broker::start_default();
    let (mut backend, mut ann) = (broker.superuser("backend"), phone(&broker, "ann"));
    broker.leave_session(&backend, "worker", &[TOPIC]);
    send(&mut ann, 0..3);
    backend.password = "another password".into();
    broker.rest.change_user(&backend.username, &json!({"password": backend.password}));
    assert_eq!(texts(&mut broker.resume_session(&backend, "worker")), numbers(0..3));

    broker.rest.change_user(&backend.username, &json!({"password": "a third password", "keep_sessions": false}));
    broker.rest.wait_gone("worker");
}

#[test]
fn a_user_is_refused_at_its_quota_and_status_names_the_absence_before_anything_expires() {
    let broker = Broker::start(BrokerOptions::new().set("limits.input_messages_per_user", 10));
    let backend = broker.superuser("backend");
    broker.leave_session(&backend, "worker", &[TOPIC]);
    let mut flooder = phone(&broker, "bob");
    send(&mut flooder, 0..10);
    assert_eq!(code_for(&mut flooder, TOPIC), QUOTA_EXCEEDED);
    send(&mut phone(&broker, "ann"), 10..15);

    let problem = broker.rest.wait_for_problem("no_consumer", "worker").to_string();
    let parts = ["The session worker has no connection", "15 messages", "lose messages in 19 min", "The user bob"];
    assert!(parts.iter().all(|part| problem.contains(part)), "{problem}");
    assert_eq!(broker.rest.metric("ciqadamq_backend_queue_messages", &["session", "worker"]), 15.0);
    assert!(broker.cli("store status", 0).contains("(backend)"));

    assert_eq!(texts(&mut broker.resume_session(&backend, "worker")), numbers(0..15));
    assert_eq!(code_for(&mut flooder, TOPIC), 0);
}

#[test]
fn the_default_expiry_spares_a_connected_worker_that_is_behind() {
    let broker = Broker::start(BrokerOptions::new().set("mqtt.message_expiry_secs", 1));
    let backend = broker.superuser("backend");
    let login = |client_id| backend.connect(Version::V5, client_id).persistent(3600).receive_maximum(1);
    let mut workers = [("alone", TOPIC), ("member", "$share/workers/chatsync")].map(|(client_id, filter)| {
        let mut worker = broker.connect(&login(client_id)).accepted().0;
        worker.auto_ack = false;
        worker.subscribe(&[filter]);
        worker
    });
    broker.leave_session(&backend, "absent", &[TOPIC]);
    let mut ann = phone(&broker, "ann");
    send(&mut ann, 0..200);
    ann.publish_burst([Publish::new(TOPIC, "brief", 1).expiring(1)]);
    send(&mut ann, 200..210);
    eventually("the absent session's texts expire", || (broker.rest.session("absent")?["queued"] == 0).then_some(()));

    for worker in &mut workers {
        worker.auto_ack = true;
        numbers(0..210).iter().for_each(|text| _ = worker.expect(TOPIC, text));
    }
}

#[test]
fn a_site_whose_logins_are_all_trusted_has_plain_queues() {
    let broker = Broker::start_default();
    let backend = broker.superuser("backend");
    broker.leave_session(&backend, "worker", &[TOPIC]);
    send(&mut broker.clean_client(&backend, "sender"), 0..1100);
    assert_eq!(broker.rest.session("worker").unwrap()["queued"], 1000);
}
