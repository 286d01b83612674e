//! Finds the nodes that have subscribers for a topic.
//!
//! The [`feed`] announces a filter from the subscriber's node ([`local`]) to the others ([`remote`]). They keep it until
//! the replicated [`table`](crate::raft_plugin::table) has its route.

pub(crate) mod feed;
mod local;
mod remote;

use std::borrow::Cow;

pub(crate) use local::LocalFilters;
pub(crate) use remote::{Match, RemoteFilters};

/// MQTT allows `$` at the start of any level, but rmqtt only in the first. No valid topic contains the substitute.
pub(crate) fn escape(topic: &str) -> Cow<'_, str> {
    if topic.contains("/$") { topic.replace("/$", "/\0").into() } else { topic.into() }
}
