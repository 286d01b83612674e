//! Lists of messages, which the application acknowledges by their ids.

use std::collections::BTreeSet;

use ciqadamq_tests::Cluster;

use super::*;

const PUSHES: &str = "$events/offline/+";
const RECEIPTS: &str = "$events/delivered/+";

#[test]
fn a_probe_comes_first_and_a_signed_list_has_the_bodies_of_single_requests() {
    let app = Application::start();
    let broker = Broker::start(batches(&app));
    phone(&broker, "ann").publish_ok(TOPIC, "hello", 1);

    let [probe, list] = <[Request; 2]>::try_from(app.accepted(2)).unwrap();
    assert_eq!(probe.json, json!({"type": "batch", "items": []}));
    let item = &list.items()[0];
    let expected = json!({
        "id": item["id"], "type": "message", "topic": TOPIC, "sender": "ann", "payload": "hello", "encoding": "utf8",
        "qos": 1, "retain": false, "at": item["at"], "properties": {},
    });
    assert_eq!(list.json, json!({"type": "batch", "items": [expected]}));
    assert!(item["id"].as_str().unwrap().starts_with("msg_") && list.id().starts_with("batch_"));
    assert!(probe.is_signed_with(SECRET) && list.is_signed_with(SECRET) && probe.id() != list.id());
    wait_until_empty(&broker);
    assert_eq!(broker.rest.metric("ciqadamq_http_group_items_total", &[GROUP]), 1.0);
}

/// The rules' tests start from this result: the first scrape after the problem has begun shows it.
#[test]
fn a_dead_backend_is_a_critical_problem_from_its_first_message_until_it_returns() {
    let app = Application::down();
    let broker = Broker::start(batches(&app));
    let mut ann = phone(&broker, "ann");
    assert_eq!(broker.cli("status", 0).trim(), "no problems");

    let written = std::time::Instant::now();
    ann.publish_ok(TOPIC, "hello", 1);
    expect_status(&broker, "bridge", TITLE, &["cannot connect", "critical"]);
    println!("`status` has the problem after {:?}", written.elapsed());
    broker.rest.wait_for_problem_series(&["bridge", "critical"], 1.0);
    println!("the metric has it after {:?}", written.elapsed());

    let returned = std::time::Instant::now();
    app.listen(None);
    wait_for_no_problem(&broker);
    println!("the problem ends after {:?}", returned.elapsed());
}

#[test]
fn a_list_has_at_most_100_items_and_64_kb_and_a_larger_message_goes_alone() {
    let app = Application::down();
    let options = batches(&app).set(FILTERS, ["texts/+"]).set("http_groups.app.max_requests", 4);
    let broker = Broker::start(options);
    let sizes = [(600, 10), (60, 5000), (1, 200_000), (5, 10)].into_iter().flat_map(|(count, size)| vec![size; count]);
    let messages = sizes.enumerate().map(|(lane, size)| Publish::new(format!("texts/{lane}"), "x".repeat(size), 1));
    broker.clean_client(&broker.superuser("backend"), "backend").publish_burst(messages);
    app.listen(None);

    let ids: BTreeSet<_> = items(&app, 666).iter().map(|item| item["id"].to_string()).collect();
    assert_eq!(ids.len(), 666);
    let requests = app.requests();
    for request in &requests {
        let bytes: usize = request.headers["content-length"].parse().unwrap();
        assert!(request.items().len() == 1 || request.items().len() <= 100 && bytes <= 64_000);
    }
    assert!(requests.len() < 300, "{} requests", requests.len());
}

#[test]
fn an_item_that_is_not_listed_fails_and_holds_up_only_its_sender() {
    let app = Application::start();
    app.write(|request| request.done(|item| item["sender"] != "eve" || item["payload"] != "0"));
    let broker = Broker::start(batches(&app).set("http_groups.app.park_after_secs", 1));
    send(&mut phone(&broker, "eve"), 0..2);
    send(&mut phone(&broker, "ann"), 0..20);

    expect_status(&broker, "parked_messages", GROUP, &["from eve", "responded with 200, but did not list it as done"]);
    app.wait_for(1, |request| request.items().iter().any(|item| item["sender"] == "eve" && item["payload"] == "1"));
    eventually("the others are done", || (broker.rest.group(SHARE_NAME)["backlog"] == 1).then_some(()));
    assert_eq!(payloads_of("ann", &items(&app, 0)), numbers(0..20));
}

#[test]
fn error_pages_with_200_fail_no_message_on_any_node_and_every_node_names_them() {
    let app = Application::start();
    app.write(|_| "<html>Fatal error</html>".into());
    let cluster = Cluster::start_lean(3, |_| batches(&app).set("http_groups.app.park_after_secs", 1));
    cluster.wait_session_voters(&[1, 2, 3]);
    send(&mut phone(&cluster[1], "ann"), 0..5);
    let cause =
        ["critical", "cannot deliver from node", "responded with 200, but not with the JSON", "batches = false"];
    for node in cluster.nodes() {
        expect_status(node, "bridge", TITLE, &cause);
    }
    let has_tried = |node: &&Broker| count_requests(node, "invalid_response") > 0;
    ciqadamq_tests::eventually_within(2 * ciqadamq_tests::WAIT, "another node tries", || {
        (cluster.nodes().iter().filter(has_tried).count() > 1).then_some(())
    });
    assert!(items(&app, 0).is_empty());

    app.write(|request| request.done(|_| true));
    assert_eq!(payloads_of("ann", &items(&app, 5)), numbers(0..5));
}

#[test]
fn an_error_page_loses_no_text_unless_the_operator_has_chosen_single_requests() {
    let app = Application::start();
    app.write(|_| "<html>Fatal error</html>".into());
    let mut broker = Broker::start_default();
    broker.set("http_groups.app.url", app.url());
    broker.set(FILTERS, [TOPIC]);
    broker.set("http_groups.app.secret", SECRET);
    let said = broker.refused_restart();
    assert!(said.contains("`app` needs the key `batches`") && said.contains("an error page"), "{said}");

    broker.set("http_groups.app.batches", true);
    broker.start_again();
    send(&mut phone(&broker, "ann"), 0..10);
    eventually("the broker gets error pages", || (count_requests(&broker, "invalid_response") > 1).then_some(()));
    app.write(|request| request.done(|_| true));
    assert_eq!(payloads_of("ann", &items(&app, 10)), numbers(0..10));
}

#[test]
fn a_message_that_makes_its_whole_list_fail_is_found_and_parked() {
    let app = Application::down();
    app.respond(|request| Some(if request.items().iter().any(|item| item["payload"] == "bad") { 500 } else { 200 }));
    let broker = Broker::start(batches(&app).set(FILTERS, ["texts/+"]).set("http_groups.app.park_after_secs", 1));
    let text = |lane| Publish::new(format!("texts/{lane}"), if lane == 80 { "bad" } else { "good" }, 1);
    broker.clean_client(&broker.superuser("backend"), "backend").publish_burst((0..100).map(text));
    app.listen(None);

    expect_status(&broker, "parked_messages", "http+app/texts/+", &["1 message", "responded with 500"]);
    assert_eq!(items(&app, 99).len(), 99);
}

#[cfg(unix)]
#[test]
fn a_reload_turns_batches_on_and_off_and_only_receipts_lose_their_order() {
    let app = Application::start();
    let mut broker = Broker::start(app.options().set(FILTERS, [TOPIC, PUSHES, RECEIPTS]));
    let mut ann = phone(&broker, "ann");
    for has_batches in [true, false] {
        broker.set("http_groups.app.batches", has_batches);
        broker.reload(&[], "configuration reloaded");
        eventually("the queues have their settings", || {
            let groups = broker.rest.get("/api/v1/groups").json();
            let unordered = groups["groups"].as_array()?.iter().filter(|group| group["work"]["ordered"] == false);
            let unordered: Vec<_> = unordered.map(|group| group["filter"].as_str().unwrap()).collect();
            (unordered == Vec::from_iter(has_batches.then_some(RECEIPTS))).then_some(())
        });
        ann.publish_ok(TOPIC, &has_batches.to_string(), 1);
        app.wait_for(1, |request| {
            if has_batches {
                request.items().iter().any(|item| item["payload"] == "true")
            } else {
                request.json["payload"] == "false"
            }
        });
    }
}

#[test]
fn push_events_get_four_requests_unless_the_key_is_raised() {
    for (raised, expected) in [(None, 4), (Some(6), 6)] {
        let app = Application::start();
        app.respond(|request| request.items().iter().all(|item| item["type"] != "offline").then_some(200));
        let mut options = batches(&app).set(FILTERS, [TOPIC, PUSHES]).set("http_groups.app.timeout_secs", 300);
        if let Some(limit) = raised {
            options = options.set("http_groups.app.max_event_requests", limit);
        }
        let broker = Broker::start(options);
        let userids: Vec<_> = (0..20).map(|number| format!("member{number}")).collect();
        let message = json!({"topic": "chat/{userid}/room", "userids": userids, "payload": "hello", "qos": 1});
        broker.rest.post("/api/v1/publish", &message);
        app.held(expected);

        phone(&broker, "ann").publish_ok(TOPIC, "later", 1);
        items(&app, 1);
        assert_eq!(app.held(expected).len(), expected);
    }
}

#[test]
fn receipts_get_as_many_requests_as_messages() {
    let app = Application::start();
    app.respond(|request| request.items().is_empty().then_some(200));
    let options = batches(&app).set(FILTERS, [RECEIPTS]).set("http_groups.app.timeout_secs", 300);
    let broker = Broker::start(options.set("http_groups.app.max_event_requests", 1));
    let bob = broker.user("bob");
    broker.leave_session(&bob, "bob", &["chat/bob"]);
    for _ in 0..16 {
        broker.rest.post("/api/v1/publish", &json!({"topic": "chat/bob", "payload": "hello", "qos": 1}));
    }
    let mut phone = broker.resume_session(&bob, "bob");
    for _ in 0..16 {
        phone.expect("chat/bob", "hello");
    }
    app.held(16);
}

fn batches(app: &Application) -> BrokerOptions {
    app.options().set("http_groups.app.batches", true)
}

/// Waits until the requests with the status 200 have at least this many items, and returns them.
#[track_caller]
fn items(app: &Application, count: usize) -> Vec<Value> {
    eventually(&format!("the application has {count} items"), || {
        let items: Vec<_> = app.accepted(0).iter().flat_map(Request::items).cloned().collect();
        (items.len() >= count).then_some(items)
    })
}

fn payloads_of(userid: &str, items: &[Value]) -> Vec<String> {
    let own = items.iter().filter(|item| item["sender"] == userid);
    own.map(|item| item["payload"].as_str().unwrap().to_owned()).collect()
}

#[track_caller]
fn wait_until_empty(node: &Broker) {
    eventually("the queue is empty", || (node.rest.group(SHARE_NAME)["backlog"] == 0).then_some(()));
}
