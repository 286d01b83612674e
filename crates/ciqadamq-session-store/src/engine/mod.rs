//! The deprecated plugin that puts a [`Store`](crate::Store) behind a single server with rmqtt's own listeners.
//!
//! A wrapper on rmqtt's session table commits sessions, subscriptions and messages before rmqtt acknowledges them.
//! Hooks record the progress of deliveries. A queued message carries the low half of its number in `delay_interval`,
//! which rmqtt does not use after routing. The README lists the limits.

mod compat;
mod entry;
mod hooks;
mod keeper;
mod metrics;
mod plugin;
mod restore;
mod retained;
mod shared;

pub use keeper::SessionKeeper;
#[allow(deprecated)]
pub use plugin::register;
pub use plugin::{Arrange, Cut, Deps, Elsewhere, Judge, NotThere, OtherMoves, Whose};
pub use restore::{Adopt, Restored};

pub use crate::codec;
