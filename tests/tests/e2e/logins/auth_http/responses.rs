//! Unusual responses, and cached ones. `cargo xtask rabbitmq` runs the `check_` functions on RabbitMQ too.

use std::net::SocketAddr;

use ciqadamq_tests::auth_http::{PASSWORD, Response, Service};
use ciqadamq_tests::rabbitmq::allows;
use ciqadamq_tests::{BrokerOptions, Client, eventually};

use super::{Site, login};

/// The broker must use POST.
pub fn check_unusual_responses(service: &Service, addr: SocketAddr) {
    let respond = |path: &'static str, status: u16, body: &'static str| {
        service.respond(move |request| (request.path == path).then(|| Response::With(status, body.into())));
    };
    for status in [400, 404, 422] {
        respond("user", status, "allow");
        assert_eq!(Client::connect(&login("ann", "phone"), addr).refused(), 0x86, "{status}");
    }
    let may_publish = || allows(addr, &login("ann", "phone"), "publish", "ann/t", 1);
    respond("user", 307, "");
    service.take_requests();
    assert!(may_publish());
    let moved = &service.take_requests()[1];
    assert_eq!((moved.path.as_str(), moved.field("password")), ("moved", PASSWORD));
    respond("user", 200, "allow[management]");
    assert!(may_publish());
    for path in ["vhost", "resource", "topic"] {
        respond(path, 200, "allow management");
        assert!(!may_publish(), "{path}");
    }
}

/// The broker must cache logins.
pub fn check_login_cache(service: &Service, addr: SocketAddr) {
    let may_connect = |connect| allows(addr, &connect, "connect", "", 0);
    assert!(may_connect(login("ann", "phone")));
    service.respond(|request| (request.path == "user").then(|| Response::ok("deny")));
    for _ in 0..25 {
        assert!(may_connect(login("ann", "phone")));
    }
    assert!(allows(addr, &login("ann", "phone"), "publish", "ann/t", 1));
    assert_eq!(service.take_requests().pop().unwrap().field("tags"), "device eu");
    for other in [login("ann", "phone").login("ann", "wrong"), login("bob", "phone"), login("ann", "tablet")] {
        assert!(!may_connect(other));
    }
}

#[test]
fn a_service_may_deny_with_a_status_and_redirect_on_its_own_server() {
    let site = Site::start(BrokerOptions::new().set("auth_http.http_method", "post"));
    check_unusual_responses(&site.service, site.broker.tcp);
    // The broker must not follow a 302, because the redirected request would lose the form's fields.
    site.service.respond(|request| (request.path == "user").then(|| Response::With(302, String::new())));
    assert_eq!(site.refusal(&login("ann", "tablet")), 0x88);
    site.service.respond(|_| Some(Response::With(307, String::new())));
    assert_eq!(site.refusal(&login("ann", "laptop")), 0x88);
}

#[test]
fn the_login_cache_repeats_only_the_same_allowed_login_until_it_expires() {
    let mut site = Site::start(BrokerOptions::new().set("auth_http.login_cache_ttl_secs", 300));
    check_login_cache(&site.service, site.broker.tcp);
    site.service.reset();
    site.connect(&login("ann", "tablet"));
    site.broker.create("ann", "ann", false, false);
    assert_eq!(site.refusal(&login("ann", "tablet")), 0x86);

    site.broker.set("auth_http.login_cache_ttl_secs", 1);
    site.broker.restart();
    let bob = login("bob", "laptop");
    site.connect(&bob);
    site.service.deny("username", "bob");
    eventually("the cached login expires", || (!site.broker.connect(&bob).is_accepted()).then_some(()));
}
