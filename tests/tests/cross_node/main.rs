//! A cluster as its clients see it.
//!
//! Each test starts three local nodes, and HAProxy if it is installed. If `CIQADAMQ_NODES` is set, as by
//! `cargo xtask e2e [--compose]`, the tests take turns on that cluster instead. Each creates and deletes its own users.
//!
//! | variable | |
//! | --- | --- |
//! | `CIQADAMQ_NODES` | three or more nodes, separated by spaces: each `MQTT,WebSocket,API` as `IP:PORT` |
//! | `CIQADAMQ_FRONT` | HAProxy: `MQTT,WebSocket`; without it, skip the test `behind_haproxy_*` |
//! | `CIQADAMQ_FRONT_IP` | where its connections to the nodes come from |
//! | `CIQADAMQ_TOKEN` | the management token |
//! | `CIQADAMQ_KILL`, `CIQADAMQ_START` | shell commands that kill a node and start it, with its number in the place of `{}` |
#![allow(clippy::unwrap_used, missing_docs)]

mod load;
mod nodes;
mod site;
mod take_away;
