//! The harness of the end-to-end tests: the real broker on free ports, and clients that encode their own packets.
//!
//! | | |
//! | --- | --- |
//! | [`Broker`] | a broker process with its own directory and ports; ends with the test, shows its log if that failed |
//! | [`Cluster`] | several brokers as one cluster, each on its own loopback address |
//! | [`Site`] | the cluster that the manual recommends: from `init`, with TLS, host names and name servers |
//! | [`Client`] | MQTT 3.1, 3.1.1 and 5 over TCP or WebSocket, packet by packet, malformed ones included |
//! | [`amqp`] | AMQP 0-9-1, frame by frame |
//! | [`rabbitmq`] | the compatibility mode, definitions files, the management API and a real RabbitMQ |
//! | [`chatsync`], [`rooms`] | the messages of a chat: from devices to the backend's workers, and to a list of users |
//! | [`http_group`] | the web application behind an HTTP group |
//! | [`auth_http`], [`oidc`], [`jwt`] | external logins: a mock service, a mock provider and signed tokens |
//! | [`audit`] | the documented audit events |
//! | [`Watcher`] | a superuser subscribed to `#`, which shows what the broker has really delivered |
//! | [`Traffic`] | persistent clients that move between nodes and check every message |
//! | [`Rest`] | the REST API; [`request`] and [`exchange`] send raw HTTP, including malformed requests |
//! | [`Detour`] | a TCP proxy that can silently stop forwarding |
//! | [`slow_link`] | a connection or a TCP proxy with a limited rate |
//! | [`Partition`], [`Host`], [`damage`] | faults of one node: its links, its wall clock and disk, its files |
//! | [`Zones`] | a network namespace for each node, with a round trip between them |
//! | [`Cgroup`] | a memory limit that the kernel enforces |
//! | [`SmallDisk`], [`memory_alarm`] | a node that runs out of disk or memory |
//! | [`TlsFiles`], [`openssl`] | certificates |
//! | [`Front`] | a real HAProxy in front of brokers |
//! | [`kafka`] | librdkafka's mock cluster, and its clients |
//! | [`mosquitto`] | a real Mosquitto broker and `mosquitto_sub` |
//! | [`fixtures`], [`interface`] | data and public names of the released versions |
//! | [`generated_page`] | the comparison of a page of the manual with the output of its generator |
//! | [`vault`] | a mock vault that can simulate failures, and a real OpenBao |
//! | [`programs`], [`Script`], [`Server`] | external clients and servers |
//!
//! Every helper blocks with a deadline. If it fails, it panics with what it saw, which fails the test. No helper sleeps
//! to show that a message does *not* arrive. Instead, a test sends a later message and reads up to that one
//! ([`Client::until`], [`Watcher::seen`]).
#![allow(clippy::unwrap_used)]

pub mod amqp;
pub mod audit;
pub mod auth_http;
mod broker;
mod cgroup;
pub mod chatsync;
mod clock;
mod cluster;
#[cfg(unix)]
pub mod damage;
mod detour;
mod epoch;
pub mod fixtures;
pub mod generated_page;
mod haproxy;
#[cfg(unix)]
mod host;
mod http;
pub mod http_group;
pub mod interface;
pub mod jwt;
pub mod kafka;
#[cfg(unix)]
pub mod memory_alarm;
pub mod mosquitto;
pub mod mqtt;
#[cfg(target_os = "linux")]
mod namespace;
pub mod oidc;
pub mod openssl;
mod options;
mod ports;
pub mod programs;
pub mod rabbitmq;
mod random;
mod rest;
pub mod rooms;
mod script;
mod server;
mod site;
#[cfg(unix)]
pub mod slow_link;
mod small_disk;
mod socket;
mod traffic;
pub mod vault;
mod wait;
mod watcher;
mod zones;

pub use broker::{Account, Broker, Exit, Signal, command, random_token};
pub use cgroup::Cgroup;
pub use clock::{unix_millis, unix_secs};
pub use cluster::{Cluster, Partition, Role};
pub use detour::Detour;
pub use epoch::EPOCH;
pub use haproxy::{Front, Haproxy, SOURCE as HAPROXY_SOURCE};
#[cfg(unix)]
pub use host::{DiskError, Host};
pub use http::{HttpError, Response, exchange, request};
pub use mqtt::{Client, Connect, Link, Message, Outcome, Version};
#[cfg(target_os = "linux")]
pub use namespace::in_namespace;
pub use options::{BrokerOptions, Toml, shipped_config};
pub use ports::free_addresses;
pub use random::{Random, env_number};
pub use rest::Rest;
pub use script::Script;
pub use server::Server;
pub use site::{NameServer, Site, SiteOptions, TlsFiles};
pub use small_disk::SmallDisk;
pub use socket::Security;
pub use traffic::Traffic;
pub use wait::{WAIT, eventually, eventually_within, happens_within};
pub use watcher::Watcher;
pub use zones::Zones;
