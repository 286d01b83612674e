//! From a CONNECT to a session: authentication, ownership and takeover.

pub(crate) mod attach;
pub(crate) mod authentication;
pub(crate) mod client_events;
pub(crate) mod denial;
pub(crate) mod handover;
pub(crate) mod pacing;
pub(crate) mod renewal;
mod restrictions;
mod shortage;
mod token_times;
