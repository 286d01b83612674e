//! Limits each user's Retained Messages, and clears them when the user is deleted.
//!
//! A Retained Message outlives its publisher's session, so it is the only data that a device can leave in the broker
//! indefinitely. rmqtt's store does not track owners. This crate wraps that store and keeps a [`ledger`] with the owner
//! of every message, except those of superusers.

mod keeper;
mod ledger;
mod plugin;

pub use keeper::Keeper;
pub use plugin::{register, register_name};
