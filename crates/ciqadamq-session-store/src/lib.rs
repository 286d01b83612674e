//! Reads the unreplicated session store of version 2.0.0, and turns it into the steps of an import into the session log.
//!
//! The `reader` loads the sled database (`base`) and replays the log (`journal`) on top of it. [`OldStore`] converts the result.

mod base;
mod clock;
mod command;
mod error;
mod journal;
mod migration;
mod reader;
mod records;
mod state;
mod subscription;
#[cfg(test)]
mod tests;
mod wire;

pub use error::OpenError;
pub use migration::OldStore;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
