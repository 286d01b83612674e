#![doc = include_str!("../README.md")]

#[cfg(feature = "compat")]
mod compat;

use rmqtt::Result;
use rmqtt::context::ServerContext;
use rmqtt::macros::Plugin;
use rmqtt::plugin::{DynPlugin, DynPluginResult, Plugin};

#[cfg(feature = "compat")]
#[allow(deprecated)]
pub use compat::{Connections, register};

/// Registers the deprecated name, so that scripts that query or toggle the plugin keep working.
pub async fn register_name(scx: &ServerContext) -> Result<()> {
    let factory = || -> DynPluginResult { Box::pin(async { Ok(Box::new(Retired) as DynPlugin) }) };
    scx.plugins.register(env!("CARGO_PKG_NAME"), true, true, factory).await
}

#[derive(Plugin)]
struct Retired;

impl Plugin for Retired {}
