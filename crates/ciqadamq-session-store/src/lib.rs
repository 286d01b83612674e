//! The unreplicated store of sessions, queues and Retained Messages, and its [`migration`] into the session log.
//!
//! The broker uses only [`migration`]. [`Store`], [`engine`] and [`codec`] remain for programs that embed them,
//! behind the default feature `compat`.

mod base;
#[cfg(feature = "compat")]
mod checkpoint;
mod clock;
#[cfg(feature = "compat")]
pub mod codec;
mod command;
#[cfg(feature = "compat")]
mod compat;
mod config;
#[cfg(feature = "compat")]
mod core;
#[cfg(feature = "compat")]
mod encode;
#[cfg(feature = "compat")]
pub mod engine;
mod error;
mod journal;
pub mod migration;
mod open;
mod records;
mod state;
#[cfg(feature = "compat")]
mod store;
mod subscription;
#[cfg(test)]
mod trial;
mod wire;
#[cfg(feature = "compat")]
mod writer;

#[cfg(feature = "compat")]
#[allow(deprecated)]
pub use compat::{Arrived, Notes, Shelves};
pub use config::{Durability, StoreConfig};
pub use error::OpenError;
#[cfg(feature = "compat")]
pub use error::Refusal;
pub use open::BEAT_EVERY;
pub use records::{
    Heard, Inbound, Leaving, MessageId, Millis, Origin, Owed, Owner, PACKET_IDS, Reached, Seq, SessionNo,
    SessionRecord, SessionState, Stage, packet_id,
};
#[cfg(feature = "compat")]
pub use store::{Commit, Recipient, Status, Store};

#[cfg(all(doctest, feature = "compat"))]
#[doc = include_str!("../README.md")]
struct Readme;
