//! End-to-end tests. Each runs one scenario against the real binary on free ports.
//!
//! | module | |
//! | --- | --- |
//! | `main_job`, `clients` | messages between a backend and devices, with our client and with third-party ones |
//! | `access_rule`, `filters`, `names`, `wills`, `refusals` | who may subscribe and publish what |
//! | `credentials`, `throttling`, `ownership`, `withdrawal`, `changes`, `same_password` | who may connect, and for how long |
//! | `expiry`, `queue`, `qos`, `fanout`, `websocket` | how messages travel |
//! | `protocol` | requirements of the MQTT standards, with and without logins, ACL and session store |
//! | `flow_control` | bursts, backlogs, slow clients and pipelined publishing |
//! | `leniency`, `dollar_levels`, `slow_links`, `latest_state` | real clients: odd flags, Homie topics, slow networks, and the order of state |
//! | `devices` | small devices and fleets that come from Mosquitto, on both brokers |
//! | `durable`, `resumed`, `crash`, `disk`, `size` | what survives the end of the process, and what that costs |
//! | `rest`, `rest_misuse`, `metrics`, `plugins` | what operators and backends use |
//! | `operations` | diagnosis, traces, publishing over REST, the read-only token and the console |
//! | `store` | what a full store drops, delayed messages, groups and lost rights |
//! | `chat` | presence, push events, receipts, long retention and the chat example |
//! | `rooms` | one message for a list of users |
//! | `amqp` | AMQP 0-9-1 backends beside MQTT devices |
//! | `auth_http` | logins and permissions from a service with RabbitMQ's HTTP protocol |
//! | `official_plugins` | rmqtt's plugins with real clients |
//! | `compatibility` | the interface and the data directories of the released version |
//! | `secrets`, `openbao`, `hashicorp_vault` | where tokens and pepper come from |
//! | `config`, `cli`, `errors`, `lifecycle` | the configuration, the command line, error messages, starts and stops |
//! | `limits`, `malformed`, `storms`, `retained` | what a client with a valid login may not do to others |
//! | `audit` | who did what, in the log |
//! | `manual` | the Mosquitto guide's configuration |
//! | `cluster`, `failover`, `restarts` | several nodes as one broker, and what happens when some die |
//! | `replication` | the session log: node loss, quorum, snapshots and migration |
//! | `faulty_node` | one node with a bad disk, clock or link does no harm; rolling upgrades |
//! | `moved`, `publisher_moves` | open exchanges and queues of clients that change nodes |
//! | `nodes` | the status that nodes report about each other, and adding and removing nodes |
//! | `membership` | the voters of the routing cluster, and outages of a minute |
//! | `data_directory` | where the stored data is after a change of the configuration |
//! | `file_permissions` | files and directories of another owner |
//! | `pipes` | backups and imports through standard input and output |
//! | `haproxy` | HAProxy in front of the nodes |
//! | `kubernetes` | the manifests and the rollout script, with a real control plane |
//! | `hostile` | regression tests for faults that hostile or broken clients exposed |
#![allow(clippy::unwrap_used)]

mod access_rule;
mod alerts;
mod amqp;
mod anonymous;
mod audit;
mod auth_http;
#[cfg(unix)]
mod backup;
mod broadcasts;
mod changes;
mod chat;
mod cli;
mod clients;
mod cluster;
mod compatibility;
mod config;
mod crash;
mod credentials;
mod dashboard;
#[cfg(unix)]
mod data_directory;
mod delayed;
mod deployment;
#[cfg(unix)]
mod devices;
mod disk;
mod dollar_levels;
mod durable;
mod errors;
mod expiry;
mod failover;
mod fair_groups;
mod fanout;
#[cfg(target_os = "linux")]
mod faulty_node;
#[cfg(unix)]
mod file_permissions;
mod filters;
mod flow_control;
mod haproxy;
mod hashicorp_vault;
mod hostile;
mod input;
#[cfg(unix)]
mod journal;
#[cfg(unix)]
mod kept_sessions;
#[cfg(unix)]
mod kubernetes;
mod latest_state;
mod leniency;
mod lifecycle;
mod limits;
mod main_job;
mod malformed;
mod manual;
mod membership;
mod memory;
mod metrics;
#[cfg(target_os = "linux")]
mod middleboxes;
mod moved;
mod names;
mod nodes;
mod official_plugins;
mod openbao;
mod operations;
#[cfg(unix)]
mod other_brokers;
mod ownership;
mod pipes;
mod plugins;
mod protocol;
mod publisher_moves;
mod qos;
mod queue;
mod quorum_returns;
mod rabbitmq;
mod refusals;
#[cfg(unix)]
mod reload;
mod replication;
#[cfg(target_os = "linux")]
mod resources;
mod rest;
mod rest_misuse;
mod restarts;
mod resumed;
mod retained;
mod rooms;
#[cfg(unix)]
mod same_password;
mod secrets;
mod shares;
mod size;
#[cfg(unix)]
mod slow_links;
#[cfg(unix)]
mod store;
mod storms;
mod throttling;
mod tls_files;
#[cfg(unix)]
mod user_files;
mod vault_lockout;
#[cfg(unix)]
mod verifiers;
mod websocket;
mod wills;
mod withdrawal;
