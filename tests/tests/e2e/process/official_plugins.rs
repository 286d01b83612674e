//! The official rmqtt plugins, with real clients.

mod access;
mod acl_without_rules;
mod bridges;
mod client_events;
mod dollar_levels;
mod events;
mod expiry;
mod external;
mod http_api;
mod kafka;
mod late_bridge;
#[cfg(unix)]
mod logout;
mod redis;
#[cfg(unix)]
mod restore;
mod routing;
mod samples;
mod server;
mod storage;
mod token_claims;
mod web_service;

use std::fs;

use ciqadamq_tests::{Broker, BrokerOptions, Client, Cluster, Version};

#[test]
fn only_a_further_plugin_makes_all_hooks_fire() {
    const ALL_HOOKS: &str = "all hooks fire for each message";
    assert!(!Broker::start_default().log().contains(ALL_HOOKS));
    let log = Broker::start_with_plugin_sample(BrokerOptions::new(), "rmqtt-topic-rewrite", &[]).log();
    assert!(log.lines().any(|line| line.contains(ALL_HOOKS) && line.contains("rmqtt-topic-rewrite")), "{log}");
}

/// Creates a superuser and connects it as `backend`.
#[track_caller]
fn backend(broker: &Broker) -> Client {
    broker.client(&broker.superuser("root"), Version::V5, "backend")
}

/// Starts three nodes with one more plugin.
#[track_caller]
fn start_cluster(options: &BrokerOptions, plugin: &str, settings: &str) -> Cluster {
    let mut cluster = Cluster::prepare(3, |_| options.clone().set("plugins.dir", ".").set("plugins.enable", [plugin]));
    for n in cluster.ids() {
        fs::write(cluster[n].dir().join(format!("{plugin}.toml")), settings).unwrap();
        cluster[n].spawn();
    }
    cluster.wait_ready();
    cluster
}
