//! Replaces a RabbitMQ MQTT installation: the import of its users and queues, its management API, and its treatment of topics.
//!
//! A RabbitMQ user is an ordinary record in the user directory, with a [`ciqadamq_core::Profile`]. This crate only
//! writes profiles. The auth and ACL plugins enforce them, so disabling this plugin never widens a user's rights.
//!
//! The broker has one topic tree, so all profiles belong to one virtual host. The first import chooses it.

mod accounts;
mod definitions;
mod exchanges;
mod fields;
mod hooks;
pub mod import;
mod management;
mod password;
mod plugin;
mod policies;
mod queues;
mod userid;

pub use fields::InputError;
pub use plugin::{ManagementListener, NodeFacts, RabbitmqConfig, RabbitmqDeps, register};
