//! The official rmqtt plugins of the default build, with real clients.

mod access;
mod bridges;
mod events;
mod http_api;
mod routing;
mod storage;
mod web_service;

use std::fs;

use ciqadamq_tests::{Broker, BrokerOptions, Client, Version};

/// Starts a broker with one more plugin. Empty `settings` select the plugin's built-in settings.
#[track_caller]
fn start(options: BrokerOptions, plugin: &str, settings: &str) -> Broker {
    Broker::start_with_files(options.set("plugins.dir", "plugins").args(&["--enable", plugin]), |dir| {
        fs::create_dir(dir.join("plugins")).unwrap();
        if !settings.is_empty() {
            fs::write(dir.join(format!("plugins/{plugin}.toml")), settings).unwrap();
        }
    })
}

/// Creates a superuser and connects it as `backend`.
#[track_caller]
fn backend(broker: &Broker) -> Client {
    broker.client(&broker.superuser("root"), Version::V5, "backend")
}
