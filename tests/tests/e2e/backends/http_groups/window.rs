//! The messages that a reader holds: what sees them, what reaches them, and what their acknowledgements cost.

use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::mqtt::{self, id};
use ciqadamq_tests::{Cluster, Outcome};

use super::*;

pub const LANES: &str = "lanes/+";
pub const LANES_GROUP: &str = "http+app/lanes/+";
const MESSAGES_PATH: &str = "/api/v1/groups/http%2Bapp%2Flanes%2F%2B/messages";
/// The window with the default `max_requests`, wherever a wide one would do harm.
const NARROW: usize = 64;

#[test]
fn every_node_counts_and_lists_the_held_messages_and_purges_them() {
    let app = Application::start();
    app.respond(|_| None);
    let cluster = Cluster::start_lean(3, |_| lane_options(&app));
    cluster.wait_session_voters(&[1, 2, 3]);
    let mut backend = backend(&cluster[1]);
    for node in cluster.nodes() {
        let earlier = app.requests().len();
        backend.publish_burst(one_for_each_lane(500, "purged"));
        app.held(earlier + 16);

        assert_eq!(node.rest.get(MESSAGES_PATH).json()["total"], 500);
        assert_eq!(node.rest.group(SHARE_NAME)["backlog"], 500);
        // The list of problems takes a new sample.
        node.rest.get("/api/v1/problems");
        assert_eq!(node.rest.metric("ciqadamq_backend_queue_messages", &[LANES_GROUP]), 500.0);
        assert_eq!(node.rest.delete(MESSAGES_PATH).json()["purged"], 500);
        assert_eq!(node.rest.group(SHARE_NAME)["backlog"], 0);
    }

    app.respond(|_| Some(200));
    backend.publish_burst(one_for_each_lane(20, "later"));
    app.wait_for(20, |request| request.json["payload"] == "later");
    assert_eq!(app.requests().len(), 3 * 16 + 20);
}

#[test]
fn a_backup_has_the_held_messages() {
    let app = Application::down();
    let broker = Broker::start(lane_options(&app));
    backend(&broker).publish_burst(one_for_each_lane(500, "text"));
    let said = broker.cli("backup saved", 0);
    assert!(said.contains(" 500 queued messages"), "{said}");
}

#[test]
fn a_short_queue_keeps_little_more_than_its_length() {
    let app = Application::down();
    let broker = Broker::start(lane_options(&app).set("http_groups.app.max_messages", 100));
    backend(&broker).publish_burst(one_for_each_lane(1000, "text"));
    assert_eq!(broker.rest.group(SHARE_NAME)["backlog"], 100 + NARROW);
}

#[test]
fn a_small_store_leaves_the_messages_in_the_group() {
    let app = Application::down();
    let broker = Broker::start(lane_options(&app).set("mqtt.msg_max_msgs", 6400));
    backend(&broker).publish_burst(one_for_each_lane(1000, "text"));
    broker.rest.get("/api/v1/problems");
    assert_eq!(broker.rest.metric("ciqadamq_backend_queue_unacknowledged", &[LANES_GROUP]), 100.0);
}

#[test]
fn without_order_one_sender_neither_evades_its_quota_nor_fills_a_wide_window() {
    const QUOTA: usize = 300;
    let app = Application::start();
    app.respond(|_| None);
    let options = app.options().set("http_groups.app.ordered", false).set("http_groups.app.timeout_secs", 300);
    let broker = Broker::start(options.set("limits.input_messages_per_user", QUOTA as i64));
    let mut eve = phone(&broker, "eve");
    send(&mut eve, 0..QUOTA + NARROW);
    assert_eq!(eve.publish(&Publish::new(TOPIC, "more", 1)), Outcome::Acked(0x97));

    send(&mut phone(&broker, "ann"), 0..1);
    app.respond(|_| Some(200));
    let requests = app.accepted(QUOTA + NARROW + 1);
    let position = requests.iter().position(|request| request.json["sender"] == "ann").unwrap();
    assert!(position < QUOTA, "{position} requests came first");
}

#[test]
fn held_messages_expire_while_the_backend_is_down() {
    let app = Application::down();
    let broker = Broker::start(lane_options(&app));
    let mut backend = backend(&broker);
    let expiring = one_for_each_lane(500, "text").map(|message| message.with(id::MESSAGE_EXPIRY, mqtt::Value::Int(1)));
    backend.publish_burst(expiring);
    backend.publish_ok("lanes/other", "stays", 1);
    eventually("only one message is left", || (broker.rest.group(SHARE_NAME)["backlog"] == 1).then_some(()));
}

#[test]
fn a_deleted_message_that_the_reader_holds_is_not_sent_again() {
    let app = Application::start();
    app.respond(|request| (request.json["payload"] == "bad").then_some(500));
    let broker = Broker::start(lane_options(&app).set("http_groups.app.max_requests", 1));
    let mut backend = backend(&broker);
    backend.publish_burst(one_for_each_lane(2, "bad").chain([Publish::new("lanes/other", "hangs", 1)]));
    app.held(1);
    eventually("the reader holds both retries", || {
        broker.rest.get("/api/v1/problems");
        (broker.rest.metric("ciqadamq_backend_queue_unacknowledged", &[LANES_GROUP]) == 3.0).then_some(())
    });
    let count_bad = || app.requests().iter().filter(|request| request.json["payload"] == "bad").count();
    let attempts = count_bad();

    broker.cli(&format!("groups failing {LANES_GROUP} --delete"), 0);
    backend.publish_burst(one_for_each_lane(2, "good"));
    app.respond(|_| Some(200));
    app.wait_for(2, |request| request.json["payload"] == "good");
    assert_eq!(count_bad(), attempts);
}

#[test]
fn acknowledgements_share_commits_beside_a_backlog_that_does_not_wait_for_them() {
    /// An acknowledgement that nothing waits for is committed after this time.
    const BATCH_DELAY: Duration = Duration::from_millis(20);
    let app = Application::start();
    app.respond(|_| None);
    let broker = Broker::start(lane_options(&app));
    let mut backend = backend(&broker);
    backend.publish_burst(vec![Publish::new("lanes/other", "hangs", 1); 2]);
    backend.publish_burst(one_for_each_lane(400, "text"));
    let commits = || broker.rest.metric("ciqadamq_session_store_commits_total", &[]);
    let commits_before = commits();
    let began = Instant::now();

    // The application responds to one request at a time.
    app.respond(|request| {
        thread::sleep(Duration::from_millis(3));
        (request.json["payload"] == "text").then_some(200)
    });
    eventually("the texts are acknowledged", || (broker.rest.group(SHARE_NAME)["backlog"] == 2).then_some(()));
    let used = commits() - commits_before;
    let allowed = began.elapsed().div_duration_f64(BATCH_DELAY) + 20.0;
    assert!(used <= allowed, "{used} commits, where {allowed:.0} are enough");
}

#[test]
#[ignore = "sends 55,000 messages"]
fn retries_that_wait_in_the_reader_do_not_use_up_its_packet_identifiers() {
    const HANGING: usize = 250;
    const LANES_OF_TEXTS: usize = 1000;
    let has_bad = |request: &Request| request.items().iter().any(|item| item["payload"] == "bad");
    let app = Application::start();
    app.write(|request| request.done(|item| item["payload"] != "bad"));
    // One retry goes at a time, so the last waits for minutes.
    let options = lane_options(&app).set("http_groups.app.max_requests", 3).set("http_groups.app.timeout_secs", 2);
    let broker = Broker::start(options.set("http_groups.app.batches", true));
    let mut backend = backend(&broker);
    backend.publish_burst((0..HANGING).map(|lane| Publish::new(format!("lanes/bad{lane}"), "bad", 1)));
    app.wait_for(HANGING + 20, has_bad);

    app.respond(move |request| (!has_bad(request)).then_some(200));
    for _ in 0..55 {
        backend.publish_burst(one_for_each_lane(LANES_OF_TEXTS, "text"));
        eventually("the texts are done", || (broker.rest.group(SHARE_NAME)["backlog"] == HANGING).then_some(()));
    }
}

pub fn lane_options(app: &Application) -> BrokerOptions {
    app.options().set(FILTERS, [LANES]).set("http_groups.app.timeout_secs", 300)
}

/// Each topic of this client is a lane.
pub fn backend(node: &Broker) -> Client {
    node.clean_client(&node.superuser("root"), "backend")
}

pub fn one_for_each_lane(lanes: usize, text: &str) -> impl Iterator<Item = Publish> {
    (0..lanes).map(move |lane| Publish::new(format!("lanes/{lane}"), text, 1))
}
