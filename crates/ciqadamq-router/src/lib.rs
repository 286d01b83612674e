//! Routing on one node, with a cache of the Topic Filters that each Topic Name matches.
//!
//! rmqtt searches a tree of Topic Filters for every message. Apart from the network, that is most of a message's cost,
//! and with a topic per user it finds the same few filters each time. This [router](router::RememberingRouter) replaces
//! rmqtt's. It uses rmqtt's tree and table of subscribers, and caches the search results:
//!
//! * [`memo`] is the cache. Like a processor's cache, it has a fixed number of slots, and a new name evicts another. It
//!   stores filters and not subscribers, so clients that join or leave a filter do not affect it.
//! * [`epochs`] decides whether an entry is still valid. A new filter invalidates only the names that it could match,
//!   so thousands of logins with a filter each leave other users' entries valid.
//! * [`recipients`] builds the list of recipients from the filters.
//!
//! Removing a filter invalidates nothing. A cache entry is dropped when a message finds that one of its filters has no
//! subscribers.

mod epochs;
mod memo;
mod metrics;
mod plugin;
mod recipients;
mod router;
#[cfg(test)]
mod tests;

pub use plugin::register;
