//! Who may subscribe and publish what, and what happens when a right ends.

mod access_rule;
mod audit;
mod changes;
mod filters;
mod names;
mod ownership;
mod refusals;
mod response_topics;
mod scopes;
mod withdrawal;
