//! A service that gives no verdict, and settings that cannot work.

use std::time::Duration;
use std::{fs, thread};

use ciqadamq_tests::auth_http::{PASSWORD, Response};
use ciqadamq_tests::mqtt::{Publish, subscribe};
use ciqadamq_tests::programs::text;
use ciqadamq_tests::{BrokerOptions, Client, Connect, Link, Outcome, Version, eventually, free_addresses};

use super::{Site, login};

/// The Reason Code "implementation specific error".
const NO_VERDICT: u8 = 0x83;

#[test]
fn a_login_without_a_verdict_is_unavailable_and_no_password_is_logged() {
    let options = BrokerOptions::new().set("log", "debug,reqwest=trace,hyper=trace");
    let options =
        options.set("auth_http.timeout_secs", 1).set("auth_http.authorization", "Bearer hunter2-of-the-broker");
    let mut site = Site::start(options);
    let responses = [
        Response::Hold,
        Response::Close,
        Response::With(500, "allow".into()),
        Response::With(429, "deny".into()),
        Response::With(401, String::new()),
        Response::With(307, String::new()),
        Response::ok(&format!("<p>password={PASSWORD}</p>")),
        Response::ok(&"allow ".repeat(1000)),
    ];
    for (n, response) in responses.into_iter().enumerate() {
        site.service.respond(move |request| (request.path == "user").then(|| response.clone()));
        assert_eq!(site.refusal(&login("ann", &format!("phone-{n}"))), 0x88, "response {n}");
    }
    assert_eq!(site.refusal(&Connect::new(Version::V311, Link::Tcp, "old").login("ann", PASSWORD)), 3);
    assert!(site.broker.rest.metric("ciqadamq_auth_http_requests_total", &["user", "timeout"]) >= 1.0);
    site.broker.client(&site.broker.user("ua"), Version::V5, "built-in").subscribe(&["chat/ua/#"]);
    let mut log = site.broker.log();

    let [closed] = free_addresses();
    site.broker.set("auth_http.user_path", format!("http://{closed}/user"));
    site.broker.restart();
    assert_eq!(site.refusal(&login("ann", "phone")), 0x88);
    assert_eq!(site.broker.rest.metric("ciqadamq_auth_http_requests_total", &["user", "unreachable"]), 1.0);
    log += &site.broker.log();
    assert!(log.contains("authentication service unavailable"));
    for secret in ["hunter2", "password=", "?username"] {
        assert_eq!(log.lines().find(|line| line.contains(secret)), None);
    }
}

#[test]
fn an_action_without_a_verdict_closes_the_connection() {
    let site = Site::start(BrokerOptions::new().set("acl.on_deny", "drop").set("auth_http.cache_ttl_secs", 0));
    let mut watcher = site.broker.watch();
    let mut listener = site.connect(&login("ann", "listener"));
    listener.subscribe(&["ann/in"]);
    site.service.fail(&["topic"]);
    for (version, code) in [(Version::V5, Some(NO_VERDICT)), (Version::V311, None)] {
        let connect = Connect::new(version, Link::Tcp, "phone").login("ann", PASSWORD);
        assert_eq!(site.connect(&connect).publish(&Publish::new("ann/out", "unchecked", 1)), Outcome::Closed(code));
        let mut phone = site.connect(&connect);
        site.service.take_requests();
        phone.send(&subscribe(version, 1, &[("ann/a", 1), ("ann/b", 1)]));
        assert_eq!(phone.expect_closed(), code);
        assert_eq!(site.service.take_requests().iter().filter(|request| request.path == "topic").count(), 1);
    }
    assert_eq!(watcher.seen(), []);
    assert_eq!(site.broker.rest.metric("ciqadamq_acl_publish_refused_total", &["service_unavailable"]), 2.0);
    watcher.publish("ann/in", "still delivered");
    listener.expect("ann/in", "still delivered");
}

#[test]
fn logins_wait_for_their_turn_and_do_not_hold_up_permissions() {
    let site = Site::start(BrokerOptions::new().set("auth_http.max_requests", 1).set("auth_http.timeout_secs", 20));
    let mut online = site.connect(&login("ann", "online"));
    site.service.take_requests();
    site.service.respond(|request| (request.path == "user").then_some(Response::Hold));
    let waiting = ["bob", "cem", "dee"].map(|name| {
        let connect = login(name, name);
        let mut client = Client::open(&connect, site.broker.tcp).unwrap();
        client.send(&connect.encode());
        client
    });
    eventually("a login is at the service", || site.service.take_requests().pop().filter(|last| last.path == "user"));
    online.publish_ok("ann/out", "", 1);
    let paths: Vec<_> = site.service.take_requests().into_iter().map(|request| request.path).collect();
    assert_eq!(paths, ["resource", "topic"]);
    site.service.reset();
    for client in waiting {
        client.connack().accepted();
    }
    // Each login ends before the next one begins.
    let paths: Vec<_> = site.service.take_requests().into_iter().map(|request| request.path).collect();
    assert_eq!(paths, ["vhost", "user", "vhost", "user", "vhost"]);
}

#[test]
fn the_wait_for_a_turn_does_not_shorten_a_requests_time() {
    let site = Site::start(BrokerOptions::new().set("auth_http.max_requests", 1).set("auth_http.timeout_secs", 5));
    site.service.respond(|request| {
        if request.path == "user" {
            thread::sleep(Duration::from_millis(2600));
        }
        None
    });
    thread::scope(|scope| {
        for name in ["ann", "bob"] {
            let addr = site.broker.tcp;
            scope.spawn(move || {
                let connect = login(name, name);
                let mut client = Client::open(&connect, addr).unwrap();
                client.send(&connect.encode());
                client.connack().accepted();
            });
        }
    });
}

#[test]
fn check_config_hides_the_credentials_and_reads_the_ca_file() {
    let mut site = Site::start(BrokerOptions::new().set("auth_http.authorization", "Bearer hunter2"));
    let output = site.broker.run(&["--config", "ciqadamq.toml", "check-config", "--print"]);
    let printed = text(&output);
    assert!(output.status.success() && !printed.contains("hunter2"), "{printed}");
    assert!(printed.lines().any(|line| line.contains("plugins that start") && line.contains("ciqadamq-auth-http")));

    fs::write(site.broker.dir().join("ca.pem"), "no certificate").unwrap();
    site.broker.set("auth_http.ca_file", "ca.pem");
    let output = site.broker.run(&["--config", "ciqadamq.toml", "check-config"]);
    assert!(!output.status.success() && text(&output).contains("auth_http.ca_file: `ca.pem`"), "{}", text(&output));
    assert!(site.service.take_requests().is_empty());
}
