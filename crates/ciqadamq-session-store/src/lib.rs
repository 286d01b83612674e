//! The unreplicated store of sessions, queues and Retained Messages, and its [`migration`] into the session log.
//!
//! The broker uses only [`migration`]. [`Store`], [`engine`] and [`codec`] remain for programs that embed them.

mod base;
mod checkpoint;
pub mod codec;
mod command;
mod config;
mod core;
pub mod engine;
mod error;
mod journal;
pub mod migration;
mod open;
mod records;
mod state;
mod store;
#[cfg(test)]
mod trial;
mod wire;
mod writer;

pub use config::{Durability, StoreConfig};
pub use error::{OpenError, Refusal};
pub use records::{
    Heard, Inbound, Leaving, MessageId, Millis, Origin, Owed, Owner, PACKET_IDS, Reached, Seq, SessionNo,
    SessionRecord, SessionState, Stage, packet_id,
};
pub use store::{BEAT_EVERY, Commit, Recipient, Status, Store};
