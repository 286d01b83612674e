//! The plugin on a stock rmqtt server. The tests stand in for the authentication plugin, and speak MQTT to the server.
#![allow(clippy::unwrap_used, missing_docs)]

mod automatic;
mod chain;
mod changes;
mod limits;
mod publish;
mod service;
mod subscribe;
mod support;
mod wills;
