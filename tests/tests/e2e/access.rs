//! Who may subscribe and publish what, and what happens when a right ends.

pub mod access_rule;
pub mod audit;
mod changes;
mod filters;
mod names;
mod ownership;
mod refusals;
mod response_topics;
mod scopes;
mod withdrawal;
