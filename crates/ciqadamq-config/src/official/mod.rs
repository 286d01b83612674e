//! The official RMQTT plugins that are compiled in: which start by default, with what settings, and how.
//!
//! One table lists them. `plugins.enable`, `plugins.disable` and the command line turn each on or off. A plugin's
//! settings come from `NAME.toml` in `plugins.dir`, or else from the built-in ones, which are chosen so that enabling a
//! plugin grants no access. A disabled plugin is still registered with the plugin manager, so rmqtt-http-api can start
//! it.

mod acl_rules;
mod check;
mod checked_acl;
mod external;
mod jwt_claims;
mod replaced_text;
mod schema;
mod settings;
#[cfg(test)]
mod tests;
mod validate;

use std::future::Future;
use std::pin::Pin;

use anyhow::Context as _;
use ciqadamq_topic_acl::Egress;
use rmqtt::context::ServerContext;

use crate::values::Config;

#[cfg(feature = "bridge-kafka")]
pub(crate) use check::kafka_properties;
pub(crate) use check::warnings;
pub use check::{check, misspelt_keys};
pub(crate) use external::external_userid;
pub(crate) use external::trust_problem;
pub(crate) use settings::http_api_addr;
pub use settings::prepare;

const ACL: &str = "rmqtt-acl";
const AUTH_HTTP: &str = "rmqtt-auth-http";
const AUTH_JWT: &str = "rmqtt-auth-jwt";
const HTTP_API: &str = "rmqtt-http-api";

type Registered<'a> = Pin<Box<dyn Future<Output = rmqtt::Result<()>> + Send + 'a>>;

/// One official plugin.
pub(crate) struct Official {
    /// The name of the plugin's package.
    pub name: &'static str,
    /// Whether the plugin starts unless it is disabled.
    pub default_on: bool,
    /// Whether the plugin would be useless or unsafe without a file of its own in `plugins.dir`.
    pub needs_file: bool,
    register: for<'a> fn(&'a ServerContext, bool, bool) -> Registered<'a>,
}

impl Official {
    /// Whether it starts. The session store keeps Retained Messages itself, unless rmqtt-retainer is asked for by name.
    pub fn starts(&self, config: &Config) -> bool {
        let default = match self.name {
            "rmqtt-retainer" if config.keeps_sessions() => false,
            // Without it, these two report zero messages.
            "rmqtt-counter" => [HTTP_API, "rmqtt-sys-topic"].iter().any(|name| config.plugins.starts(name, false)),
            _ => self.default_on,
        };
        config.plugins.starts(self.name, default)
    }
}

macro_rules! official {
    ($($(#[$meta:meta])* $name:literal $krate:ident $on:ident $needs:ident;)*) => {
        /// The official plugins, in the order in which they start.
        pub(crate) const PLUGINS: &[Official] = &[$($(#[$meta])* Official {
            name: $name,
            default_on: official!(@ $on),
            needs_file: official!(@ $needs),
            register: |scx, start, immutable| Box::pin($krate::register(scx, start, immutable)),
        }),*];
    };
    (@ on) => { true };
    (@ off) => { false };
    (@ file) => { true };
    (@ built_in) => { false };
}

/// Stands for a plugin of ours that has an official name and file. It needs the connections, so the launcher registers it.
#[cfg(feature = "bridge-kafka")]
mod by_launcher {
    pub(super) async fn register(_: &super::ServerContext, _start: bool, _immutable: bool) -> rmqtt::Result<()> {
        Ok(())
    }
}

official! {
    "rmqtt-counter"              rmqtt_counter              off built_in;
    "rmqtt-retainer"             rmqtt_retainer             on  built_in;
    "rmqtt-shared-subscription"  rmqtt_shared_subscription  on  built_in;
    "rmqtt-message-storage"      rmqtt_message_storage      off built_in;
    "rmqtt-session-storage"      rmqtt_session_storage      off built_in;
    "rmqtt-delayed"              rmqtt_delayed              off built_in;
    "rmqtt-acl"                  rmqtt_acl                  off file;
    "rmqtt-auth-http"            rmqtt_auth_http            off file;
    "rmqtt-auth-jwt"             rmqtt_auth_jwt             off file;
    "rmqtt-topic-rewrite"        rmqtt_topic_rewrite        off file;
    "rmqtt-auto-subscription"    rmqtt_auto_subscription    off file;
    "rmqtt-p2p-messaging"        rmqtt_p2p_messaging        off built_in;
    "rmqtt-sys-topic"            rmqtt_sys_topic            off built_in;
    "rmqtt-web-hook"             rmqtt_web_hook             off file;
    "rmqtt-bridge-egress-mqtt"   rmqtt_bridge_egress_mqtt   off file;
    "rmqtt-bridge-ingress-mqtt"  rmqtt_bridge_ingress_mqtt  off file;
    #[cfg(feature = "bridge-kafka")]
    "rmqtt-bridge-egress-kafka"  by_launcher                off file;
    #[cfg(feature = "bridge-kafka")]
    "rmqtt-bridge-ingress-kafka" by_launcher                off file;
    #[cfg(feature = "bridge-nats")]
    "rmqtt-bridge-egress-nats"   rmqtt_bridge_egress_nats   off file;
    #[cfg(feature = "bridge-nats")]
    "rmqtt-bridge-ingress-nats"  rmqtt_bridge_ingress_nats  off file;
    #[cfg(feature = "bridge-pulsar")]
    "rmqtt-bridge-egress-pulsar" rmqtt_bridge_egress_pulsar off file;
    #[cfg(feature = "bridge-pulsar")]
    "rmqtt-bridge-ingress-pulsar" rmqtt_bridge_ingress_pulsar off file;
    #[cfg(feature = "bridge-reductstore")]
    "rmqtt-bridge-egress-reductstore" rmqtt_bridge_egress_reductstore off file;
    // This plugin comes last, because it lists and controls all the others.
    "rmqtt-http-api"             rmqtt_http_api             off built_in;
}

/// Plugins that have no late MessagePublish hook, and cannot start a plugin that has one.
const WITHOUT_EGRESS: &[&str] = &[
    "rmqtt-counter",
    "rmqtt-retainer",
    "rmqtt-shared-subscription",
    "rmqtt-message-storage",
    "rmqtt-session-storage",
    "rmqtt-delayed",
    ACL,
    AUTH_HTTP,
    AUTH_JWT,
    "rmqtt-auto-subscription",
    "rmqtt-sys-topic",
    "rmqtt-bridge-ingress-mqtt",
    "rmqtt-bridge-egress-kafka",
    "rmqtt-bridge-ingress-kafka",
    "rmqtt-bridge-ingress-nats",
    "rmqtt-bridge-ingress-pulsar",
];

/// Whether a plugin may see a message before the ACL has refused it. Only rmqtt-http-api starts plugins later, so it
/// counts as one. So does any plugin that is not known to be harmless.
pub fn egress(config: &Config) -> Egress {
    let is_possible = PLUGINS.iter().any(|plugin| plugin.starts(config) && !WITHOUT_EGRESS.contains(&plugin.name));
    if is_possible { Egress::Possible } else { Egress::Impossible }
}

/// The names of all official plugins in this build.
pub fn names() -> Vec<&'static str> {
    PLUGINS.iter().map(|plugin| plugin.name).collect()
}

/// The plugin that replicates the routing table. It is not in the table, because only a cluster starts it. It must start
/// before all others, because they get its table of sessions from the engine.
pub const CLUSTER: &str = crate::values::ROUTING_PLUGIN;

/// Starts the routing cluster on this node. The caller has already decided whether the node joins or leads.
pub async fn register_cluster(scx: &ServerContext) -> anyhow::Result<()> {
    // The plugin is immutable, so it can neither be stopped nor reloaded.
    rmqtt_cluster_raft::register(scx, true, true).await.with_context(|| format!("plugin `{CLUSTER}` does not start"))
}

/// Registers all official plugins with the plugin manager and starts those that are on, in the order of the table.
///
/// The context must have been built with the settings of [`prepare`].
pub async fn register(scx: &ServerContext, config: &Config) -> anyhow::Result<()> {
    for plugin in PLUGINS {
        let start = plugin.starts(config);
        // `external` checks the login chain once, at start-up. A reload of rmqtt-auth-jwt 0.24 would also replace its
        // key with an empty one, with which anybody can sign tokens.
        let immutable = plugin.name == AUTH_JWT || plugin.name == AUTH_HTTP && !start;
        // Only rmqtt-http-api loads a plugin's file after the start.
        let registered = if plugin.name == ACL && config.plugins.starts(HTTP_API, false) {
            checked_acl::register(scx, config, plugin).await
        } else if replaced_text::applies_to(plugin, config) {
            replaced_text::register(scx, config, plugin).await
        } else {
            (plugin.register)(scx, start, immutable).await
        };
        registered
            .with_context(|| format!("plugin `{}` does not start; correct its settings or disable it", plugin.name))?;
    }
    Ok(())
}

/// Exchanges a plugin's entries in the plugin managers of two contexts.
fn swap_entries(name: &str, one: &ServerContext, other: &ServerContext) -> rmqtt::Result<()> {
    let entries = one.plugins.get_mut(name)?.zip(other.plugins.get_mut(name)?);
    let (mut one, mut other) = entries.context("the plugin is not registered")?;
    std::mem::swap(&mut *one, &mut *other);
    Ok(())
}
