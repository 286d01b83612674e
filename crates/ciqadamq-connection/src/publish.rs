//! Publishes messages.

pub(crate) mod delays;
pub(crate) mod retention;
pub(crate) mod wills;
