//! The persistent sessions of service users.

use ciqadamq_tests::auth_http::Service;
use ciqadamq_tests::rabbitmq::compatible;
use ciqadamq_tests::{BrokerOptions, Cluster, Version};

use super::{Site, login, persistent};

/// Leaves an offline session of `ann` with these subscriptions.
fn leave_session(site: &Site, filters: &[&str]) {
    let mut phone = site.connect(&persistent("ann", "phone"));
    phone.subscribe(filters);
    phone.disconnect();
    site.broker.rest.wait_offline("phone");
}

#[test]
fn a_resumed_session_loses_what_the_service_now_denies() {
    let mut site = Site::start(BrokerOptions::new());
    leave_session(&site, &["ann/kept", "ann/lost"]);
    site.broker.restart();
    let mut watcher = site.broker.watch();
    watcher.publish("ann/lost", "queued");
    watcher.publish("ann/kept", "queued");
    assert_eq!(site.refusal(&persistent("bob", "phone")), 0x87);

    site.service.deny("routing_key", "ann.lost");
    let mut phone = site.connect(&persistent("ann", "phone"));
    phone.expect("ann/kept", "queued");
    watcher.publish("ann/lost", "live");
    watcher.publish("ann/kept", "live");
    phone.expect("ann/kept", "live");
    assert_eq!(site.broker.rest.metric("ciqadamq_auth_subscriptions_withdrawn_total", &[]), 1.0);
}

#[test]
fn an_outage_refuses_a_resumption_and_discards_nothing() {
    let site = Site::start(BrokerOptions::new());
    leave_session(&site, &["ann/in"]);
    let mut watcher = site.broker.watch();
    watcher.publish("ann/in", "queued");
    site.service.fail(&["topic"]);
    assert_eq!(site.refusal(&persistent("ann", "phone")), 0x88);
    site.service.reset();
    site.connect(&persistent("ann", "phone")).expect("ann/in", "queued");
}

#[test]
fn replacing_an_offline_session_needs_the_permission_to_delete_its_queue() {
    let site = Site::start(compatible());
    leave_session(&site, &["ann/in"]);
    site.service.deny("permission", "configure");
    assert_eq!(site.refusal(&login("bob", "phone")), 0x87);
    site.service.fail(&["resource"]);
    assert_eq!(site.refusal(&login("bob", "phone")), 0x88);
    site.service.reset();
    let (_, connack) = site.broker.connect(&persistent("bob", "phone")).accepted();
    assert!(!connack.session_present);
}

#[cfg(unix)]
#[test]
fn a_reloaded_acl_leaves_the_subscriptions_of_service_users_alone() {
    let site = Site::start(BrokerOptions::new().set("acl.fanout_prefixes", ["before"]));
    leave_session(&site, &["ann/in"]);
    let mut tablet = site.connect(&login("ann", "tablet"));
    tablet.subscribe(&["ann/in"]);
    site.service.take_requests();
    site.broker.reload(&[("before", "after")], "configuration reloaded");
    assert!(site.service.take_requests().is_empty());
    site.broker.watch().publish("ann/in", "hello");
    tablet.expect("ann/in", "hello");
    site.connect(&persistent("ann", "phone")).expect("ann/in", "hello");
}

#[test]
fn a_session_moves_between_nodes_and_a_node_without_the_plugin_respects_it() {
    let service = Service::start();
    let cluster = Cluster::start_lean(3, |n| match n {
        3 => BrokerOptions::new(),
        _ => BrokerOptions::new().asking(&service),
    });
    let (mut phone, _) = cluster[1].connect_when_available(&persistent("ann", "phone"));
    phone.subscribe(&["ann/in"]);
    phone.disconnect();
    cluster[3].rest.wait_offline("phone");
    cluster[3].watch().publish("ann/in", "queued");
    assert_eq!(cluster[3].connect(&persistent("ann", "phone")).refused(), 0x86);
    assert_eq!(cluster[3].connect(&cluster[3].user("ann").connect(Version::V5, "phone")).refused(), 0x87);
    cluster[2].connect_when_available(&persistent("ann", "phone")).0.expect("ann/in", "queued");
}
