//! The ways in: logins, MQTT and AMQP connections, and bridges. [`broker`] holds the parts that they use.

pub(crate) mod amqp;
pub(crate) mod bridges;
pub(crate) mod broker;
mod large;
pub(crate) mod login;
pub(crate) mod mqtt;
pub(crate) mod reload;
pub(crate) mod topology;
