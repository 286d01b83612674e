//! The official plugins whose behaviour this crate completes, and their settings.

use std::sync::OnceLock;

use rmqtt::context::ServerContext;
use rmqtt::types::ConnectInfo;
use serde::Deserialize;
use serde_json::Value;

pub(crate) const ACL: &str = "rmqtt-acl";
pub(crate) const AUTH_HTTP: &str = "rmqtt-auth-http";
pub(crate) const AUTH_JWT: &str = "rmqtt-auth-jwt";
pub(crate) const HTTP_API: &str = "rmqtt-http-api";
pub(crate) const SYS_TOPIC: &str = "rmqtt-sys-topic";
pub(crate) const WEB_HOOK: &str = "rmqtt-web-hook";

/// A plugin's current settings. `None` if the plugin does not run, and `Null` if it does not report them.
pub(crate) async fn settings(scx: &ServerContext, plugin: &str) -> Option<Value> {
    if scx.plugins.is_active(plugin) { Some(scx.plugins.get_config(plugin).await.unwrap_or_default()) } else { None }
}

/// Whether a connection ends when its credential expires. Each plugin applies its setting to the other's logins too.
pub(crate) async fn disconnects_at_expiry(scx: &ServerContext) -> bool {
    for plugin in [AUTH_JWT, AUTH_HTTP] {
        let Some(settings) = settings(scx, plugin).await else { continue };
        if settings["disconnect_if_expiry"] != false || !lasting_by_choice(scx).contains(&plugin) {
            return true;
        }
    }
    false
}

/// The plugins whose files say `disconnect_if_expiry = false`. A plugin reports that value for a missing key too.
///
/// The files are read only once, because every login asks.
fn lasting_by_choice(scx: &ServerContext) -> &'static [&'static str] {
    #[derive(Deserialize)]
    struct Choice {
        disconnect_if_expiry: Option<bool>,
    }
    static PLUGINS: OnceLock<Vec<&str>> = OnceLock::new();
    let has_chosen = |plugin: &&str| {
        let read = scx.plugins.read_config_with_required::<Choice>(plugin, false, &[]);
        read.is_ok_and(|(choice, _)| choice.disconnect_if_expiry == Some(false))
    };
    PLUGINS.get_or_init(|| [AUTH_JWT, AUTH_HTTP].into_iter().filter(has_chosen).collect())
}

/// Whether a plugin runs that can call any name outside the user directory a superuser.
pub(crate) fn may_grant_superuser(scx: &ServerContext) -> bool {
    [AUTH_JWT, AUTH_HTTP].iter().any(|plugin| scx.plugins.is_active(plugin))
}

/// The field of a CONNECT in which rmqtt-auth-jwt looks for a token. `None` if that plugin does not run.
pub(crate) async fn token<'a>(scx: &ServerContext, connect: &'a ConnectInfo) -> Option<&'a [u8]> {
    if settings(scx, AUTH_JWT).await?["from"] == "username" {
        connect.username().map(|name| &name.as_bytes()[..])
    } else {
        connect.password().map(|password| &password[..])
    }
}

/// Whether rmqtt-auth-jwt is configured to validate `claim`, which is `exp` or `nbf`.
///
/// This reads the plugin's file, because the settings that the plugin reports lack this one.
pub(crate) fn validates_claim(scx: &ServerContext, claim: &str) -> bool {
    let read = || scx.plugins.read_config_with_required::<Value>(AUTH_JWT, false, &[]).ok();
    scx.plugins.is_active(AUTH_JWT) && read().is_none_or(|(settings, _)| settings["validate_claims"][claim] == true)
}

/// Whether rmqtt-auth-http asks its service about each topic.
pub(crate) async fn asks_http_about_topics(scx: &ServerContext) -> bool {
    settings(scx, AUTH_HTTP).await.is_some_and(|settings| !settings["http_acl_req"].is_null())
}
