//! An application that is down, fails or hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use ciqadamq_tests::Outcome;
use ciqadamq_tests::mqtt::reason::QUOTA_EXCEEDED;
use ciqadamq_tests::mqtt::{self, id};

use super::*;

#[test]
fn messages_and_push_events_outlast_a_crash_while_the_application_is_down() {
    let app = Application::down();
    let mut broker = Broker::start(app.options().set(FILTERS, [TOPIC, "$events/offline/+"]));
    send(&mut phone(&broker, "ann"), 0..10);
    broker.leave_session(&broker.user("bob"), "bob", &["chat/bob"]);
    broker.rest.post("/api/v1/publish", &json!({"topic": "chat/bob", "payload": "hello", "qos": 1}));
    broker.kill9();
    broker.start_again();

    app.listen(None);
    let requests = app.accepted(11);
    assert_eq!(texts_of("ann", &requests), numbers(0..10));
    assert!(requests.iter().any(|request| request.json["event"]["payload"] == "hello"));
}

#[test]
fn an_application_that_takes_no_connection_fails_no_message_and_gets_no_expired_one() {
    let app = Application::down();
    let broker = Broker::start(app.options().set("http_groups.app.park_after_secs", 1));
    let mut ann = phone(&broker, "ann");
    ann.publish(&Publish::new(TOPIC, "expires", 1).with(id::MESSAGE_EXPIRY, mqtt::Value::Int(1)));
    send(&mut ann, 0..3);

    expect_status(&broker, "bridge", TITLE, &[&format!("cannot connect to http://{}", app.addr), "refused"]);
    let work = &broker.rest.group(SHARE_NAME)["work"];
    assert_eq!(json!([work["failing"], work["parked"]]), json!([0, 0]));
    assert!((2..50).contains(&count_requests(&broker, "no_connection")));
    app.listen(None);
    assert_eq!(texts_of("ann", &app.accepted(3)), numbers(0..3));
    assert!(!broker.log().contains("route=mqtt"));
}

#[test]
fn an_outage_with_any_status_parks_nothing_follows_no_redirect_and_keeps_the_ids() {
    const STATUSES: [u16; 5] = [400, 500, 503, 302, 307];
    let app = Application::start();
    app.respond(|request| request.json["sender"].as_str()?[1..].parse().ok());
    let broker = Broker::start(app.options().set("http_groups.app.park_after_secs", 60));
    for status in STATUSES {
        send(&mut phone(&broker, &format!("u{status}")), 0..3);
    }
    for status in STATUSES {
        app.wait_for(2, |request| request.status == Some(status));
    }
    expect_status(
        &broker,
        "bridge",
        TITLE,
        &["cannot deliver from node 0", "the backend responded with 400", "secret"],
    );

    app.respond(|_| Some(200));
    let accepted = app.accepted(15);
    for status in STATUSES {
        assert_eq!(texts_of(&format!("u{status}"), &accepted), numbers(0..3));
    }
    let all = app.requests();
    assert!(all.iter().all(|request| request.line.contains("/index.php")));
    assert_eq!(all.iter().map(Request::id).collect::<BTreeSet<_>>().len(), 15);
    wait_for_no_problem(&broker);
}

#[test]
fn three_bad_texts_on_a_quiet_site_are_a_warning() {
    let app = Application::start();
    app.respond(|_| Some(500));
    let broker = Broker::start(app.options());
    for userid in ["ann", "bob", "cy"] {
        send(&mut phone(&broker, userid), 0..1);
    }
    // The fourth attempts come at least 3.5 s after the first, and an outage is reported after one.
    app.wait_for(3 * 4, |request| request.status == Some(500));

    expect_status(&broker, "failing_messages", GROUP, &["warning", "retrying 3 messages"]);
    let problems = broker.rest.get("/api/v1/problems").json()["problems"].take();
    assert!(problems.as_array().unwrap().iter().all(|problem| problem["severity"] != "critical"), "{problems}");
}

#[test]
fn the_failing_push_events_of_one_text_are_a_warning() {
    let app = Application::start();
    app.respond(|_| Some(500));
    let broker = Broker::start(app.options().set(FILTERS, ["$events/offline/+"]));
    let userids: Vec<_> = (0..6).map(|number| format!("member{number}")).collect();
    for userid in &userids {
        broker.leave_session(&broker.user(userid), userid, &[&format!("chat/{userid}")]);
    }
    let text = json!({"topic": "chat/{userid}", "userids": userids, "payload": "hello", "qos": 1});
    assert_eq!(broker.rest.post("/api/v1/publish", &text).status, 200);
    app.wait_for(6 * 4, |request| request.status == Some(500));

    let problems = eventually("the failures are listed", || {
        let problems = broker.rest.get("/api/v1/problems").json()["problems"].take();
        problems.to_string().contains("retrying 6 messages").then_some(problems)
    });
    assert!(problems.as_array().unwrap().iter().all(|problem| problem["severity"] != "critical"), "{problems}");
}

#[test]
fn a_full_quota_of_messages_that_get_404_holds_up_nobody_else() {
    let app = Application::start();
    app.respond(|request| Some(if request.json["sender"] == "eve" { 404 } else { 200 }));
    let options = app.options().set("limits.input_messages_per_user", 100).set("http_groups.app.max_requests", 1);
    let broker = Broker::start(options);
    let mut eve = phone(&broker, "eve");
    send(&mut eve, 0..100);
    let is_refused = |_| eve.publish(&Publish::new(TOPIC, "more", 1)) == Outcome::Acked(QUOTA_EXCEEDED);
    assert!((0..3).any(is_refused));

    send(&mut phone(&broker, "ann"), 0..30);
    assert_eq!(texts_of("ann", &app.accepted(30)), numbers(0..30));
    let tried = texts_of("eve", &app.requests());
    assert!((1..10).contains(&tried.len()) && tried.iter().all(|text| text == "0"), "{tried:?}");
}

#[test]
fn failing_lanes_get_half_of_the_requests() {
    let app = Application::start();
    let mut attempts = BTreeMap::new();
    // A first retry has no such limit, so each other user fails twice before the request hangs.
    app.respond(move |request| {
        let attempt = *attempts.entry(request.id().to_owned()).and_modify(|count| *count += 1).or_insert(1);
        match (request.json["sender"].as_str(), attempt) {
            (Some("ann" | "bob"), _) => Some(200),
            (_, 1 | 2) => Some(422),
            _ => None,
        }
    });
    let broker =
        Broker::start(app.options().set("http_groups.app.max_requests", 4).set("http_groups.app.timeout_secs", 300));
    send_bad_texts(&broker, 6);
    wait_for_held_retries(&broker, 6);
    send(&mut phone(&broker, "ann"), 0..5);
    app.accepted(1 + 5);
    assert_eq!(app.held(2).len(), 2);
}

#[test]
fn a_first_retry_does_not_wait_behind_forty_senders_whose_requests_hang() {
    let app = Application::start();
    let mut attempts = BTreeMap::new();
    app.respond(move |request| {
        let attempt = *attempts.entry(request.id().to_owned()).and_modify(|count| *count += 1).or_insert(1);
        match (request.json["sender"].as_str(), attempt) {
            (Some("ann"), 1) => Some(500),
            (Some("ann" | "bob"), _) => Some(200),
            (_, 1 | 2) => Some(422),
            _ => None,
        }
    });
    let broker = Broker::start(app.options().set("http_groups.app.timeout_secs", 300));
    send_bad_texts(&broker, 40);
    wait_for_held_retries(&broker, 40);
    send(&mut phone(&broker, "ann"), 0..1);
    assert_eq!(texts_of("ann", &app.accepted(2)), ["0"]);
}

#[test]
fn a_200_whose_body_breaks_off_acknowledges_nothing() {
    let app = Application::down();
    let listener = TcpListener::bind(app.addr).unwrap();
    let broker = Broker::start(app.options());
    send(&mut phone(&broker, "ann"), 0..1);
    let (mut socket, _) = listener.accept().unwrap();
    drop(listener);
    BufReader::new(&socket).skip_until(b'}').unwrap();
    socket.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 100\r\n\r\nWork").unwrap();
    socket.shutdown(std::net::Shutdown::Write).unwrap();
    eventually("the request has failed", || (count_requests(&broker, "no_response") == 1).then_some(()));

    app.listen(None);
    assert_eq!(texts_of("ann", &app.accepted(1)), ["0"]);
}

#[test]
fn a_message_whose_requests_time_out_is_parked_and_keeps_its_id_for_the_retry() {
    let app = Application::start();
    app.respond(|request| (request.json["payload"] != "0").then_some(200));
    let broker =
        Broker::start(app.options().set("http_groups.app.timeout_secs", 1).set("http_groups.app.park_after_secs", 1));
    send(&mut phone(&broker, "ann"), 0..2);
    assert_eq!(app.accepted(1)[0].json["payload"], "1");
    expect_status(&broker, "parked_messages", GROUP, &["without a response", "timeout_secs"]);

    let attempts = app.held(2);
    app.respond(|_| Some(200));
    broker.cli(&format!("groups parked {GROUP} --retry"), 0);
    app.wait_for(attempts.len() + 1, |request| request.id() == attempts[0].id());
    wait_for_no_problem(&broker);
}

/// Bob's text follows their first attempts, and shows that the application is not down.
#[track_caller]
fn send_bad_texts(node: &Broker, senders: usize) {
    for number in 0..senders {
        send(&mut phone(node, &format!("u{number}")), 0..1);
    }
    eventually("all first attempts have failed", || {
        (node.rest.group(SHARE_NAME)["work"]["failing"] == senders).then_some(())
    });
    send(&mut phone(node, "bob"), 0..1);
}

#[track_caller]
fn wait_for_held_retries(node: &Broker, count: usize) {
    eventually("the reader holds all retries", || {
        let failing = node.rest.get("/api/v1/groups/http%2Bapp%2Fchatsync/failed?state=failing").json();
        let held = failing["messages"].as_array()?.iter().filter(|message| message["message"]["in_flight"] == true);
        (held.count() == count).then_some(())
    });
}
