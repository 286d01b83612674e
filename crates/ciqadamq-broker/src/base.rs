//! The settings, the values that every part passes around, and the places that events are reported to.

pub(crate) mod caller;
pub(crate) mod close;
pub(crate) mod control_characters;
pub(crate) mod directives;
pub(crate) mod dollar_levels;
pub(crate) mod env;
pub(crate) mod failure;
pub(crate) mod lifetime;
pub(crate) mod limits;
pub(crate) mod mailbox;
pub(crate) mod message;
pub(crate) mod metrics;
pub(crate) mod official;
pub(crate) mod recorder;
pub(crate) mod send_sync;
pub(crate) mod settings;
pub(crate) mod targets;
pub(crate) mod tasks;
pub(crate) mod trust;
