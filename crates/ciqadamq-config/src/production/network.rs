//! Traffic that others can read or forge, and certificates that clients or nodes will refuse.

use std::net::SocketAddr;
use std::time::SystemTime;

use super::{Risk, matching};
use crate::values::{AUTH_HTTP_PLUGIN, ROUTING_PLUGIN};
use crate::{CertificateFile, Config, SecretsProvider, official};

/// The listeners without TLS that other machines can reach.
pub fn plain_ports(config: &Config) -> Vec<Risk> {
    let Config { cluster, plugins, .. } = config;
    let risk = |(key, addr, remedy): Listener, alternative: &str| {
        let addr = addr.filter(is_public)?;
        Some(Risk::new(key, format!("{addr} is open without TLS; {remedy}{alternative}")))
    };
    let mut risks = Vec::new();
    if !config.production.tls_at_proxy {
        let alternative = ", or set production.tls_at_proxy if only a private network reaches it";
        risks.extend(own_listeners(config).into_iter().filter_map(|listener| risk(listener, alternative)));
    }
    // A proxy does not excuse the ports of official plugins, which no site needs to open.
    let routing_addr = (cluster.enabled && plugins.starts(ROUTING_PLUGIN, true)).then_some(cluster.raft_laddr);
    let of_plugins = [
        ("rmqtt-http-api", official::http_api_addr(config), "set http_laddr = \"127.0.0.1:6060\" in its file"),
        ("cluster.raft_laddr", routing_addr, "add \"rmqtt-cluster-raft\" to plugins.disable"),
    ];
    risks.extend(of_plugins.into_iter().filter_map(|listener| risk(listener, "")));
    risks
}

/// A listener's key, its address if it is on, and the way to give it TLS.
type Listener = (&'static str, Option<SocketAddr>, &'static str);

fn own_listeners(config: &Config) -> Vec<Listener> {
    let Config { mqtt, api, cluster, rabbitmq, .. } = config;
    let mut listeners = vec![
        ("mqtt.tcp_addr", mqtt.tcp_addr, "set it to \"\" and use mqtt.tls_addr"),
        ("mqtt.ws_addr", mqtt.ws_addr, "set it to \"\" and use mqtt.wss_addr"),
        ("rabbitmq.amqp_addr", rabbitmq.amqp_addr, "remove it and use rabbitmq.amqp_tls_addr"),
    ];
    if api.tls_cert.is_none() {
        let remedy = "set api.tls_cert and api.tls_key";
        listeners.push(("api.addr", Some(api.addr), remedy));
        listeners.push(("api.internal_addr", api.internal_addr, remedy));
        listeners.push(("cluster.grpc_laddr", cluster.enabled.then_some(cluster.grpc_laddr), remedy));
    }
    if rabbitmq.management_tls_cert.is_none() {
        let remedy = "set rabbitmq.management_tls_cert and rabbitmq.management_tls_key";
        listeners.push(("rabbitmq.management_addr", rabbitmq.management_addr, remedy));
    }
    listeners
}

pub(super) fn risks(config: &Config) -> Vec<Risk> {
    let mqtt = &config.mqtt;
    let has_public_listener = mqtt.listeners().any(|(_, addr)| is_public(&addr));
    let asks_vault = matches!(config.secrets.provider(), SecretsProvider::HyperionVault | SecretsProvider::Vault);
    let asks_service = config.plugins.starts_own(AUTH_HTTP_PLUGIN);
    let is_exposed = |url: &str| config.production.exposes(url);
    let mut risks = matching(&[
        (
            has_public_listener && mqtt.proxy_protocol && mqtt.proxy_protocol_from.is_empty(),
            "mqtt.proxy_protocol_from",
            "is empty, so a client can claim any address; list your proxies",
        ),
        (
            asks_vault && config.secrets.addr.as_deref().is_some_and(is_exposed),
            "secrets.addr",
            "secrets cross the network unencrypted; use https",
        ),
        (
            asks_service && config.auth_http.user_path.as_deref().is_some_and(is_exposed),
            "auth_http.user_path",
            "passwords cross the network unencrypted; use https",
        ),
    ]);
    for (name, _) in config.http_groups.iter().filter(|(_, group)| is_exposed(&group.url.address)) {
        let private = ", or a private address or a name that ends in .svc, .local or .internal";
        let alternative = if config.production.tls_at_proxy { private } else { "" };
        let text = format!("messages cross the network unencrypted; use https{alternative}");
        risks.push(Risk::new(format!("http_groups.{name}.url"), text));
    }
    risks.extend(config.certificate_files().iter().filter_map(expiry));
    risks.extend(config.refusal_by_nodes().map(|refusal| Risk::new(refusal.key(), refusal.to_string())));
    risks
}

fn is_public(addr: &SocketAddr) -> bool {
    !addr.ip().to_canonical().is_loopback()
}

fn expiry(file: &CertificateFile) -> Option<Risk> {
    // A file that cannot be read makes the configuration invalid.
    let problem = file.validity().ok()?.problem(SystemTime::now())?;
    Some(Risk::new(file.key, format!("`{}` {problem}", file.path.display())))
}
