//! The released Rust API of the plugin `ciqadamq-connection`. Each call is forwarded to the internal crate
//! `ciqadamq-broker`, and new settings appear only there.
//!
//! Call [`register`], register the other plugins, and then call [`Connections::restore`] and [`Connections::serve`].

mod bridges;
mod config;
mod connections;
mod services;

pub use bridges::{
    BridgeConsumer, BridgeError, BridgeMessage, BridgePublisher, BridgeQueue, BridgeReceipt, Bridges, Unpublishable,
};
pub use config::{AccountOptions, ConnectionConfig, ConnectionOptions, RetainedBy, UnusedHooks};
#[allow(deprecated)]
pub use connections::register;
pub use connections::{ConnectionDeps, Connections};
