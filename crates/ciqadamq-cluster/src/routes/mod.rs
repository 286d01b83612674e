//! Finds the nodes that have subscribers for a topic.
//!
//! The replicated [`table`] has one route per filter and node, and [`reconcile`] updates it in the background. Until a
//! route is replicated, the [`feed`] announces it from the subscriber's node ([`local`]) to the others ([`remote`]).

pub(crate) mod feed;
mod local;
mod reconcile;
mod remote;
mod table;

pub(crate) use local::LocalFilters;
pub(crate) use reconcile::Reconciler;
pub(crate) use remote::{Match, RemoteFilters};
pub(crate) use table::Table;
