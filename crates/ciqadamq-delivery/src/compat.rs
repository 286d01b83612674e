//! The deprecated entry point.

use std::net::SocketAddr;
use std::sync::Arc;

use prometheus::Registry;
use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::types::Id;

use crate::register_name;

/// Maps a client to its listener's port and its address. It is never called.
pub type Connections = dyn Fn(&Id) -> Option<(u16, SocketAddr)> + Send + Sync;

/// Calls [`register_name`].
#[deprecated(note = "ciqadamq-connection delivers messages; `register_name` keeps the plugin listed")]
pub async fn register(scx: &ServerContext, _: Arc<Connections>, _: &Registry) -> Result<()> {
    register_name(scx).await
}
