//! Reads the nodes from `[cluster]`, and checks that section for consistency.

use std::collections::BTreeSet;

use super::kinds::excerpt;
use super::model::{Api, Cluster, Config, SecretsProvider};
use super::problem::Place;
use super::read::Reading;

/// The plugin that replicates the routing table. A cluster runs it unless `plugins.disable` names it.
pub(crate) const ROUTING_PLUGIN: &str = "rmqtt-cluster-raft";

/// The shortest election timeout. A busy machine often pauses for this long.
const ELECTION_MIN_MS: u64 = 100;

/// A site that acknowledges messages without a quorum wants its clients to stay. Its nodes therefore disconnect them only
/// if the operator has set a time.
pub(super) fn keep_clients_without_quorum(reading: &mut Reading) {
    if reading.config.cluster.ack_without_quorum
        && reading.place("mqtt.disconnect_without_quorum_secs") == Place::Default
    {
        reading.config.mqtt.disconnect_without_quorum_secs = 0;
    }
}

/// Splits an entry `id@rest`, whose format was checked when it was read.
fn split(entry: &str) -> Option<(u16, &str)> {
    let (id, rest) = entry.split_once('@')?;
    Some((id.parse().ok()?, rest))
}

fn ids(entries: &[String]) -> BTreeSet<u16> {
    entries.iter().filter_map(|entry| split(entry)).map(|(id, _)| id).collect()
}

impl Cluster {
    /// Ids of all nodes, this one included.
    pub(crate) fn node_ids(&self) -> BTreeSet<u16> {
        ids(&self.node_grpc_addrs)
    }

    /// The base URL of each node's internal API, including this one's. If none is configured, it combines the host of
    /// the node's gRPC address with this node's port.
    pub(crate) fn api_urls(&self, api: &Api) -> Vec<(u64, String)> {
        let scheme = if self.peer_tls { "https" } else { "http" };
        if !self.node_api_addrs.is_empty() {
            return self
                .node_api_addrs
                .iter()
                .filter_map(|e| split(e))
                .map(|(id, url)| (id.into(), url.into()))
                .collect();
        }
        let derived = self.node_grpc_addrs.iter().filter_map(|e| split(e)).filter_map(|(id, addr)| {
            let (host, _) = addr.rsplit_once(':')?;
            Some((id.into(), format!("{scheme}://{host}:{}", api.for_nodes().port())))
        });
        derived.collect()
    }
}

/// Checks `[cluster]`, if the cluster is enabled.
pub fn check(reading: &mut Reading) {
    if !reading.config.cluster.enabled {
        return;
    }
    let mut found = problems(&reading.config);
    // A key with an invalid value still has its default, which the user did not write.
    found.retain(|(key, _)| reading.problems.iter().all(|problem| problem.key != *key));
    for (key, text) in found {
        reading.complain(key, text);
    }
}

fn problems(config: &Config) -> Vec<(&'static str, String)> {
    let cluster = &config.cluster;
    let mut found: Vec<(&'static str, String)> = Vec::new();
    if cluster.node_id == 0 {
        found.push(("cluster.node_id", "is 0; give each cluster node a unique id from 1".into()));
    }
    let nodes = cluster.node_ids();
    if nodes.len() < 2 {
        let text = "names fewer than two nodes; list all nodes of the cluster, this one included, or set cluster.enabled = \
                    false";
        found.push(("cluster.node_grpc_addrs", text.into()));
        return found;
    }
    if cluster.node_id != 0 && !nodes.contains(&cluster.node_id) {
        let text = format!("has no entry for this node ({}); list all nodes, this one included", cluster.node_id);
        found.push(("cluster.node_grpc_addrs", text));
    }
    let has_routing_plugin = config.plugins.starts(ROUTING_PLUGIN, true);
    // These two reach the other nodes' copies through the routing plugin.
    for (name, is_default) in [("rmqtt-retainer", !config.keeps_sessions()), ("rmqtt-message-storage", false)] {
        if !has_routing_plugin && config.plugins.starts(name, is_default) {
            let remedy = match config.preset.name {
                Some(_) => "the preset turns that off, so name both in plugins.enable, or neither",
                None => "disable both or neither",
            };
            let text = format!("`{name}` needs `{ROUTING_PLUGIN}` in a cluster; {remedy}");
            found.push(("plugins.disable", text));
        }
    }
    for (key, list, may_be_left_out) in [
        ("cluster.raft_peer_addrs", &cluster.raft_peer_addrs, !has_routing_plugin),
        ("cluster.node_api_addrs", &cluster.node_api_addrs, true),
    ] {
        if !(may_be_left_out && list.is_empty()) && ids(list) != nodes {
            let text = format!(
                "names the nodes {:?}, cluster.node_grpc_addrs names {nodes:?}; list the same nodes in both",
                ids(list)
            );
            found.push((key, text));
        }
    }
    for (key, list) in [
        ("cluster.node_grpc_addrs", &cluster.node_grpc_addrs),
        ("cluster.raft_peer_addrs", &cluster.raft_peer_addrs),
        ("cluster.node_api_addrs", &cluster.node_api_addrs),
    ] {
        let addresses: Vec<&str> = list.iter().filter_map(|e| split(e)).map(|(_, address)| address).collect();
        if let Some(twice) = addresses.iter().enumerate().find(|(i, a)| addresses[..*i].contains(a)) {
            found.push((key, format!("has `{}` for two nodes; each node needs its own address", excerpt(twice.1))));
        }
    }
    if cluster.leader_id == 0 {
        let text = "is 0; set it to the id of the node that forms the cluster, the same on all nodes";
        found.push(("cluster.leader_id", text.into()));
    } else if !nodes.contains(&cluster.leader_id) {
        let text = format!("is {}, which is not among the nodes {nodes:?}; choose one of them", cluster.leader_id);
        found.push(("cluster.leader_id", text));
    }
    if config.api.tls_cert.is_some() && !(cluster.peer_tls && cluster.peer_ca.is_some()) {
        let text = "makes the nodes use TLS with each other; also set cluster.peer_tls = true and cluster.peer_ca";
        found.push(("api.tls_cert", text.into()));
    }
    if cluster.peer_tls && cluster.node_api_addrs.iter().any(|entry| entry.contains("@http://")) {
        let text = "has http:// addresses, but cluster.peer_tls requires TLS; use https:// or remove peer_tls";
        found.push(("cluster.node_api_addrs", text.into()));
    }
    if cluster.peer_ca.is_some() && cluster.api_urls(&config.api).iter().all(|(_, url)| url.starts_with("http://")) {
        let text = "has no effect without an https:// address; set cluster.peer_tls or remove this key";
        found.push(("cluster.peer_ca", text.into()));
    }
    if cluster.node_api_addrs.is_empty() && config.api.for_nodes().port() == 0 {
        let text = "is needed when api.internal_addr, or else api.addr, has no fixed port; list all nodes";
        found.push(("cluster.node_api_addrs", text.into()));
    }
    let alone = config.secrets.provider() == SecretsProvider::Environment;
    if alone && config.api.token.is_none() && config.api.repl_token.is_none() {
        let text = "nodes authenticate with api.repl_token or api.token, and neither is set; use the same token on \
                    all nodes, or read it from a vault ([secrets])";
        found.push(("cluster.enabled", text.into()));
    }
    for name in ["ciqadamq-user-store", "ciqadamq-rest"] {
        if !config.plugins.starts(name, true) {
            found.push(("cluster.enabled", format!("a node of a cluster needs the plugin `{name}`; enable it")));
        }
    }
    if cluster.heartbeat_tick >= cluster.election_tick {
        let text = format!(
            "must be less than cluster.election_tick ({}), or followers start elections between heartbeats",
            cluster.election_tick
        );
        found.push(("cluster.heartbeat_tick", text));
    }
    let election = u64::from(cluster.election_tick) * u64::from(cluster.raft.tick_ms);
    if election < ELECTION_MIN_MS {
        let text = format!(
            "is {election} ms in ticks of {} ms (cluster.raft.tick_ms), so short pauses cause elections; use at least \
             {ELECTION_MIN_MS} ms, or remove this key",
            cluster.raft.tick_ms
        );
        found.push(("cluster.election_tick", text));
    }
    // Parse each extra line together with the generated settings, as the plugin will.
    let plugin = crate::settings::cluster(config).map(|settings| settings.raft);
    if let Some(mut plugin) = plugin {
        let more = std::mem::take(&mut plugin.more);
        for line in more {
            let text = format!("{}{line}\n", plugin.to_toml(cluster.node_id.into()));
            let name = line.split('=').next().unwrap_or_default().trim();
            if line.parse::<toml_edit::DocumentMut>().is_err() || !line.contains('=') || line.contains('\n') {
                let line = excerpt(&line);
                let text = format!("`{line}` is not a setting; use the form \"raft.max_inflight_msgs = 256\"");
                found.push(("cluster.raft.more", text));
            } else if text.parse::<toml_edit::DocumentMut>().is_err() || name == "leader_id" {
                let line = excerpt(&line);
                found.push((
                    "cluster.raft.more",
                    format!("`{line}` is set by a key of its own; see configs/ciqadamq.toml"),
                ));
            }
        }
    }
    found
}
