//! What the launcher, the API and the operator use: the broker's handle, their requests, and the list of problems.

pub(crate) mod connections;
pub(crate) mod monitor;
pub(crate) mod operations;
pub(crate) mod resources;
