//! Logouts, bans and erasures of the userids of built-in, imported and service users. `official_plugins::logout` has tokens.

mod warnings;

use ciqadamq_tests::amqp::Login;
use ciqadamq_tests::auth_http::{self, Service};
use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::mqtt::reason::{ADMINISTRATIVE, NOT_AUTHORIZED};
use ciqadamq_tests::rabbitmq::{self, ADMIN};
use ciqadamq_tests::{Broker, BrokerOptions, Connect, Link, Version, eventually, free_addresses};
use serde_json::{Value, json};

#[test]
fn a_logout_and_a_ban_reach_every_user_of_a_userid_and_publish_no_will() {
    let [amqp] = free_addresses();
    let broker = Broker::start(BrokerOptions::new().set("rabbitmq.amqp_addr", amqp.to_string()));
    let (ann, second, bob) = (broker.user("ann"), broker.create("second", "ann", false, false), broker.user("bob"));
    let mut watcher = broker.watch();
    let with_will = ann.connect(Version::V5, "phone").persistent(600).will(Publish::new("chatsync", "gone", 1));
    let amqp_login = Login::new(&second.username, &second.password);
    let mut bystander = broker.resume_session(&bob, "bystander");
    let logged_out =
        "logged out ann\nA password or a new token logs in again. To refuse all logins, run `ciqadamq userids ban`.\n";
    for (command, said) in [("logout", logged_out), ("ban", "banned ann\n")] {
        broker.leave_session(&second, "tablet", &["chat/ann/#"]);
        let (mut phone, connack) = broker.connect(&with_will).accepted();
        assert!(!connack.session_present);
        let mut consumer = amqp_login.connect(amqp).unwrap();
        assert_eq!(broker.cli(&format!("userids {command} ann"), 0), said);
        assert_eq!([broker.rest.session("phone"), broker.rest.session("tablet")], [None, None]);
        assert_eq!(phone.expect_closed(), Some(ADMINISTRATIVE));
        consumer.closed();
    }
    assert_eq!(broker.connect(&with_will).refused(), NOT_AUTHORIZED);
    assert!(amqp_login.connect(amqp).is_err());
    assert_eq!(broker.rest.check_acl(&ann.username, "chat/ann/#")["rule"], "userid_banned");
    for path in ["", "?limit=10"] {
        let users = broker.rest.get(&format!("/api/v1/users{path}")).json();
        let banned = users["users"].as_array().unwrap().iter().filter(|user| user["banned"] == true);
        assert_eq!(Vec::from_iter(banned.map(|user| &user["userid"])), ["ann", "ann"]);
    }
    let shown = broker.cli("users show second", 0);
    assert!(shown.lines().any(|line| line.split_whitespace().eq(["banned", "true"])), "{shown}");
    assert_eq!(broker.cli("users list", 0).matches("banned").count(), 2);
    assert!(bystander.ping());
    assert_eq!(watcher.seen(), []);

    broker.cli("userids unban ann", 0);
    assert!(!broker.cli("users show second", 0).contains("banned"));
    assert!(broker.connect(&with_will).is_accepted());
    let log = broker.log();
    let lines: Vec<_> = log.lines().filter(|line| line.contains("userid_changed")).collect();
    assert_eq!(lines.len(), 3, "{log}");
    for (line, action) in lines.into_iter().zip(["logout", "ban", "unban"]) {
        assert!([action, "ann", "management"].iter().all(|part| line.contains(part)), "{line}");
    }
    assert_eq!(broker.rest.metric("ciqadamq_connect_refused_total", &["banned"]), 2.0);
}

#[test]
fn bans_are_listed_in_pages_and_a_bad_request_changes_nothing() {
    let broker = Broker::start_default();
    assert_eq!(broker.cli("userids bans", 0), "no bans\n");
    for (userid, body, field) in
        [("a.b", json!({"disabled": true}), "userid"), ("a", json!({}), "disabled"), ("a", json!({"ban": 1}), "ban")]
    {
        let response = broker.rest.patch(&format!("/api/v1/userids/{userid}"), &body);
        assert_eq!((response.status, &response.json()["field"]), (400, &json!(field)));
    }
    assert!(broker.cli("userids erase ../users/a", 2).contains("must not contain"));
    let unknown = json!({"userid": "a", "disabled": false, "disabled_at": null, "logged_out_at": null});
    assert_eq!(broker.rest.get("/api/v1/userids/a").json(), unknown);

    broker.rest.log_out("a");
    for userid in ["d", "b", "c"] {
        broker.rest.set_banned(userid, true);
    }
    assert_eq!(broker.rest.get("/api/v1/bans?limit=2").json()["next"], "c");
    let last = broker.rest.get("/api/v1/bans?after=c").json();
    assert_eq!((&last["bans"][0]["userid"], last.get("next")), (&json!("d"), None));
    let table = broker.cli("userids bans", 0);
    assert_eq!(Vec::from_iter(table.lines().filter_map(|row| row.split(' ').next())), ["USERID", "b", "c", "d"]);
    assert!(broker.cli("userids show a", 0).contains("\na       -"));
}

#[test]
fn a_logout_of_a_worker_warns_of_its_undeclared_group_and_keeps_a_declared_one_whole() {
    let broker = Broker::start_default();
    let backend = broker.create("backend", "workers", true, false);
    broker.cli("groups declare kept/jobs", 0);
    let mut worker = broker.resume_session(&backend, "worker");
    worker.auto_ack = false;
    worker.subscribe(&["$share/kept/jobs", "$share/lone/other"]);
    broker.cli("publish jobs first --qos 1", 0);
    worker.expect("jobs", "first");
    let said = broker.cli("userids logout workers", 0);
    assert!(said.contains("the logout ends the group lone/other") && !said.contains("kept/"), "{said}");
    let mut worker = broker.resume_session(&backend, "worker");
    worker.subscribe(&["$share/kept/jobs"]);
    worker.expect("jobs", "first");
}

#[test]
fn an_erasure_removes_the_users_and_the_retained_messages_wherever_they_are_kept() {
    for plugins in [&[][..], &["--enable", "rmqtt-retainer"]] {
        let options = BrokerOptions::new().set("acl.fanout_prefixes", ["news"]).set("acl.admin_prefixes", ["staff"]);
        let broker = Broker::start(options.args(plugins));
        let (ann, bob) = (broker.user("ann"), broker.user("bob"));
        broker.create("second", "ann", false, true);
        broker.leave_session(&ann, "phone", &["chat/ann/#"]);
        for topic in ["chat/ann/draft", "chat/bob/draft", "news/ann/x", "staff/ann/x", "status/ann"] {
            broker.rest.post("/api/v1/publish", &json!({"topic": topic, "payload": "x", "qos": 1, "retain": true}));
        }
        // rmqtt-retainer writes in the background.
        eventually("the messages are retained", || (broker.rest.listed("retained", "topic").len() == 5).then_some(()));

        assert_eq!(broker.cli("userids erase ann", 0), "erased ann\n");
        assert_eq!(broker.rest.listed("users", "username"), [bob.username]);
        assert_eq!(broker.rest.session("phone"), None);
        let spared = ["chat/bob/draft", "news/ann/x", "staff/ann/x"];
        eventually("only those of others stay", || (broker.rest.listed("retained", "topic") == spared).then_some(()));
        assert_eq!(broker.rest.delete("/api/v1/userids/ann").status, 204);
    }
}

#[test]
fn a_banned_userid_has_no_delayed_message_published() {
    let broker = Broker::start(BrokerOptions::new().set("plugins.enable", ["rmqtt-delayed"]));
    let mut phone = broker.resume_session(&broker.user("ann"), "phone");
    let mut watcher = broker.watch();
    phone.publish_ok("$delayed/4/chatsync", "late", 1);
    broker.rest.set_banned("ann", true);
    eventually("the message is due", || broker.rest.listed("delayed", "id").is_empty().then_some(()));
    assert_eq!(watcher.seen(), []);
}

#[test]
fn a_ban_refuses_an_imported_user_at_the_management_api_too() {
    let (broker, api) = rabbitmq::start();
    let user = broker.rest.get(&format!("/api/v1/users/{ADMIN}")).json();
    for (is_banned, status) in [(true, 401), (false, 200)] {
        broker.rest.set_banned(user["userid"].as_str().unwrap(), is_banned);
        assert_eq!(api.call("GET", "whoami", &Value::Null).status, status);
        assert_eq!(broker.connect(&rabbitmq::login(ADMIN, "phone")).is_accepted(), !is_banned);
    }
}

#[test]
fn a_service_user_returns_after_a_logout_and_not_after_a_ban() {
    let service = Service::start();
    let broker = Broker::start(BrokerOptions::new().asking(&service));
    let login = Connect::new(Version::V5, Link::Tcp, "phone").login("ann", auth_http::PASSWORD).persistent(600);
    let (mut phone, _) = broker.connect(&login).accepted();
    assert_eq!(broker.rest.check_acl("ann", "a")["rule"], "service_decides");
    let userid = broker.rest.listed("sessions", "userid").remove(0);
    broker.rest.log_out(&userid);
    assert_eq!(phone.expect_closed(), Some(ADMINISTRATIVE));
    assert!(!broker.connect(&login).accepted().1.session_present);
    broker.rest.set_banned(&userid, true);
    assert_eq!(broker.connect(&login).refused(), NOT_AUTHORIZED);
}

#[test]
fn a_banned_backend_is_a_problem_until_its_ban_is_lifted() {
    let broker = Broker::start(BrokerOptions::new().set("limits.trusted_users", ["worker"]));
    let users = [("root", "r1", true), ("ann", "u1", false), ("worker", "w1", false)];
    let banned = || {
        let problems = broker.rest.get("/api/v1/problems").json()["problems"].take();
        let banned = problems.as_array().unwrap().iter().filter(|problem| problem["kind"] == "banned_backend");
        Vec::from_iter(banned.map(|problem| problem["name"].clone()))
    };
    for (username, userid, is_superuser) in users {
        broker.create(username, userid, is_superuser, false);
        broker.rest.set_banned(userid, true);
    }
    assert_eq!(banned(), ["r1", "w1"]);
    assert!(broker.cli("status", 1).contains("userids unban r1"));
    broker.rest.set_banned("r1", false);
    assert_eq!(banned(), ["w1"]);
}
