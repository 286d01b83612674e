//! Edits that reach three nodes one at a time, while the old queue has a backlog.

use std::collections::BTreeSet;
use std::ops::Range;

use ciqadamq_tests::{Account, Cluster};

use super::*;

const OLD_FILTER: &str = "chatsync/+";
const NEW_FILTER: &str = "chatsync/#";

#[test]
fn a_wider_filter_keeps_a_senders_order_and_repeats_nothing_while_two_readers_run() {
    let app = Application::start();
    let (mut cluster, ann) = with_backlog(&app);
    let bob = cluster[1].user("bob");
    let mut sent = 10;
    for (step, node) in reader_last(&cluster).into_iter().enumerate() {
        widen(&mut cluster[node]);
        send_to(&cluster[node], &ann, "chatsync/ann", sent..sent + 7);
        sent += 7;
        // Only the new queue has this topic, so its reader has passed Ann's messages by then.
        send_to(&cluster[node], &bob, "chatsync/bob/new", step..step + 1);
        assert_eq!(texts_of("bob", &app.accepted(step + 1)), numbers(0..step + 1));
    }
    eventually("the old queue is closed", || {
        (group(&cluster[1], OLD_FILTER)["declaration"]["closed"] == true).then_some(())
    });
    send_to(&cluster[1], &ann, "chatsync/ann", sent..40);
    assert!(texts_of("ann", &app.requests()).iter().all(|text| text == "0"));

    app.respond(|_| Some(200));
    assert_eq!(texts_up_to(&app, "39"), numbers(0..40));
    eventually("the old queue ends", || group(&cluster[1], OLD_FILTER).is_null().then_some(()));
    wait_for_no_problem(&cluster[1]);
}

#[test]
fn the_new_queue_takes_over_although_the_last_node_stays_down_and_the_first_has_restarted_again() {
    let app = Application::start();
    let (mut cluster, ann) = with_backlog(&app);
    let [first, second, reading] = reader_last(&cluster);
    widen(&mut cluster[first]);
    widen(&mut cluster[second]);
    cluster[first].restart();
    send_to(&cluster[first], &ann, "chatsync/ann", 10..17);
    cluster.kill(reading);
    send_to(&cluster[first], &ann, "chatsync/ann", 17..20);
    app.held(2);
    eventually("the new queue has left its copies to the old one", || {
        (group(&cluster[first], NEW_FILTER)["backlog"] == 0).then_some(())
    });

    app.respond(|_| Some(200));
    assert_eq!(texts_up_to(&app, "19"), numbers(0..20));
}

#[test]
fn a_new_name_lets_no_message_overtake_the_backlog_of_the_old_one() {
    let app = Application::start();
    let (mut cluster, ann) = with_backlog(&app);
    let bob = cluster[1].user("bob");
    let [first, ..] = reader_last(&cluster);
    let renamed = std::fs::read_to_string(cluster[first].config()).unwrap().replace("groups.app", "groups.web");
    std::fs::write(cluster[first].config(), renamed).unwrap();
    cluster[first].restart();
    send_to(&cluster[first], &ann, "chatsync/ann", 10..17);
    send_to(&cluster[first], &bob, "chatsync/bob", 0..1);
    // The two names may be two backends, so each gets its copy.
    assert_eq!(texts_of("bob", &app.accepted(2)), ["0", "0"]);
    assert!(texts_of("ann", &app.requests()).iter().all(|text| text == "0"));

    app.respond(|_| Some(200));
    let mut seen = BTreeSet::new();
    let mut texts = texts_up_to(&app, "16");
    texts.retain(|text| seen.insert(text.clone()));
    assert_eq!(texts, numbers(0..17));
}

#[test]
fn more_failing_senders_in_the_old_queue_than_the_window_has_places_do_not_stop_a_healthy_one() {
    let app = Application::start();
    app.respond(|request| Some(if request.json["sender"] == "ann" { 200 } else { 500 }));
    // This length gives the window 64 places.
    let mut cluster = Cluster::start_lean(3, |_| old_options(&app).set("http_groups.app.max_messages", 1000));
    let root = cluster[1].superuser("root");
    // Each topic of a superuser is a lane.
    let send_to_all = |node: &Broker, text: &str| {
        let messages = (0..70).map(|lane| Publish::new(format!("chatsync/{lane}"), text, 1));
        node.clean_client(&root, "backend").publish_burst(messages);
    };
    send_to_all(&cluster[1], "fails");
    for node in reader_last(&cluster) {
        widen(&mut cluster[node]);
    }
    eventually("the old queue is closed", || {
        (group(&cluster[1], OLD_FILTER)["declaration"]["closed"] == true).then_some(())
    });
    send_to_all(&cluster[1], "waits");

    send_to(&cluster[1], &cluster[1].user("ann"), "chatsync/ann", 0..10);
    assert_eq!(texts_of("ann", &app.accepted(10)), numbers(0..10));
    assert!(app.requests().iter().all(|request| request.json["payload"] != "waits"));
    let new = eventually("the new queue has only the messages that wait", || {
        Some(group(&cluster[1], NEW_FILTER)).filter(|new| new["backlog"] == 70)
    });
    assert_eq!(new["work"]["failing"], 0);
}

fn old_options(app: &Application) -> BrokerOptions {
    app.options()
        .set(FILTERS, [OLD_FILTER])
        .set("http_groups.app.timeout_secs", 300)
        .set("acl.publish_topics", ["chatsync/{userid}", "chatsync/{userid}/new"])
}

/// Ann has sent ten messages, and the application holds each request for the first.
fn with_backlog(app: &Application) -> (Cluster, Account) {
    app.respond(|request| (request.json["sender"] != "ann" || request.json["payload"] != "0").then_some(200));
    let cluster = Cluster::start_lean(3, |_| old_options(app));
    cluster.wait_session_voters(&[1, 2, 3]);
    let ann = cluster[1].user("ann");
    send_to(&cluster[1], &ann, "chatsync/ann", 0..10);
    app.held(1);
    (cluster, ann)
}

/// The nodes, of which the last reads the old queue.
fn reader_last(cluster: &Cluster) -> [u8; 3] {
    let reading = eventually("a node reads the queue", || {
        cluster[1].rest.get("/api/v1/sessions/$bridge%2Fhttp%2Bapp%2Fchatsync%2F%2B").json()["session"]["node"].as_u64()
    });
    let mut nodes = [1, 2, 3];
    nodes.sort_by_key(|node| u64::from(*node) == reading);
    nodes
}

fn widen(node: &mut Broker) {
    node.set(FILTERS, [NEW_FILTER]);
    node.restart();
}

#[track_caller]
fn send_to(node: &Broker, account: &Account, topic: &str, range: Range<usize>) {
    let mut client = node.clean_client(account, &account.username);
    client.publish_burst(numbers(range).iter().map(|text| Publish::new(topic, text, 1)));
    client.disconnect();
}

/// The group's row in the listing, or null.
fn group(node: &Broker, filter: &str) -> Value {
    let groups = node.rest.get("/api/v1/groups").json()["groups"].take();
    groups.as_array().unwrap().iter().find(|group| group["filter"] == filter).cloned().unwrap_or_default()
}

/// Waits for one of Ann's texts, and returns all of them as an application sees them that ignores a known id.
#[track_caller]
fn texts_up_to(app: &Application, last: &str) -> Vec<String> {
    app.wait_for(1, |request| request.json["sender"] == "ann" && request.json["payload"] == last);
    let mut ids = BTreeSet::new();
    let mut requests = app.requests();
    requests.retain(|request| ids.insert(request.json["id"].to_string()));
    texts_of("ann", &requests)
}
