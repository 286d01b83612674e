//! The overview and the health checks.

use std::net::SocketAddr;

use ciqadamq_core::Condition;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::reply::{Reply, Response};
use super::{Call, Role};

/// The RabbitMQ version whose API this is. Clients choose their calls by it.
pub(super) const API_VERSION: &str = "4.2.5";
pub(super) const PRODUCT: &str = "ciqadamq";

pub(super) fn name(node: u64) -> String {
    format!("{PRODUCT}@node{node}")
}

impl Call {
    pub(super) fn vhost(&self) -> Value {
        let metadata = json!({"description": "", "tags": []});
        json!({"name": self.profile.vhost, "description": "", "tags": [], "metadata": metadata, "tracing": false})
    }

    /// Only the node that was asked.
    pub(super) async fn nodes(&self) -> Response {
        let (name, disk_alarm) = (name(self.app.scx.node.id()), self.app.deps.directory.status().read_only.is_some());
        let node = json!({"name": name, "running": true, "mem_alarm": false, "disk_free_alarm": disk_alarm});
        self.list(vec![(name, node)], Value::clone).await
    }

    /// A session counts as a queue. Rates and churn are not measured, but typed clients need their fields.
    pub(super) async fn overview(&self) -> Response {
        let sees_all = Role::of(&self.profile) >= Some(Role::Monitoring);
        let only_user = (!sees_all).then_some(self.user.username.as_str());
        let (sessions, node) = (self.sessions(only_user).await, name(self.app.scx.node.id()));
        let online = sessions.iter().filter(|session| session.online).count();
        let ready: usize = sessions.iter().map(|session| session.queued).sum();
        let unacknowledged: usize = sessions.iter().map(|session| session.inflight).sum();
        let listener = |(protocol, addr): (&str, SocketAddr)| {
            json!({
                "node": node, "protocol": protocol, "ip_address": addr.ip(), "port": addr.port(),
            })
        };
        let rate = json!({"rate": 0.0});
        self.show(json!({
            "product_name": PRODUCT, "product_version": self.app.config.version,
            "rabbitmq_version": API_VERSION, "management_version": API_VERSION,
            "erlang_version": "", "erlang_full_version": "",
            "cluster_name": PRODUCT, "cluster_tags": {}, "node": node, "node_tags": {},
            "listeners": self.listeners().filter(|_| sees_all).map(listener).collect::<Vec<_>>(),
            "object_totals": {
                "connections": online, "queues": sessions.len(), "consumers": online, "exchanges": 1, "channels": 0,
            },
            "queue_totals": {
                "messages": ready + unacknowledged, "messages_details": rate,
                "messages_ready": ready, "messages_ready_details": rate,
                "messages_unacknowledged": unacknowledged, "messages_unacknowledged_details": rate,
            },
            "rates_mode": "none", "message_stats": {}, "statistics_db_event_queue": 0,
            "churn_rates": {
                "connection_created": 0, "connection_closed": 0, "channel_created": 0, "channel_closed": 0,
                "queue_declared": 0, "queue_created": 0, "queue_deleted": 0,
            },
        }))
    }

    pub(super) fn health_check(&self, check: &[&str]) -> Response {
        match check {
            ["alarms" | "local-alarms" | "virtual-hosts" | "is-in-service" | "ready-to-serve-clients"] => {
                self.readiness()
            }
            ["node-is-quorum-critical"] => self.quorum_check(),
            ["protocol-listener", wanted] => {
                let protocols: Vec<_> = self.listeners().map(|(protocol, _)| protocol).collect();
                let is_served = |name: &str| protocols.contains(&protocol_name(&name.to_lowercase()));
                let missing: Vec<_> = wanted.split(',').filter(|name| !is_served(name)).collect();
                if !missing.is_empty() {
                    return failed(json!({"reason": "No active listener", "protocols": protocols, "missing": missing}));
                }
                self.readiness().and(Reply::ok(&json!({"status": "ok", "protocols": protocols})))
            }
            ["port-listener", port] => {
                let port: u16 = port.parse().map_err(|_| Reply::bad_request("invalid port"))?;
                let ports: Vec<_> = self.listeners().map(|(_, addr)| addr.port()).collect();
                if !ports.contains(&port) {
                    return failed(json!({"reason": "No active listener", "ports": ports, "missing": port}));
                }
                self.readiness().and(Reply::ok(&json!({"status": "ok", "port": port})))
            }
            _ => Err(Reply::unsupported()),
        }
    }

    /// The same verdict as `/ready`.
    pub(super) fn readiness(&self) -> Response {
        for (name, condition) in self.app.deps.health.conditions() {
            if let Condition::Unmet(reason) = condition {
                return failed(json!({"reason": format!("{name}: {reason}")}));
            }
        }
        Reply::ok(&json!({"status": "ok"}))
    }

    /// Fails if the voters that answered this node's last call are no majority without it.
    fn quorum_check(&self) -> Response {
        for (name, part) in self.app.deps.cluster.all() {
            let raft = part.raft();
            let others =
                raft.peers.iter().filter(|peer| raft.voters.contains(&peer.node) && peer.reachable == Some(true));
            if raft.voters.len() > 1 && others.count() <= raft.voters.len() / 2 {
                return failed(json!({"reason": format!("{name} would lose its quorum without this node")}));
            }
        }
        self.readiness()
    }

    fn listeners(&self) -> impl Iterator<Item = (&'static str, SocketAddr)> {
        let config = &self.app.config;
        let protocol = if self.app.listener.tls.is_some() { "https" } else { "http" };
        config.listeners.iter().copied().chain(config.management_addr.map(|addr| (protocol, addr)))
    }
}

fn protocol_name(alias: &str) -> &str {
    match alias {
        "mqtts" => "mqtt/ssl",
        "web-mqtt" => "http/web-mqtt",
        name => name,
    }
}

fn failed(mut body: Value) -> Response {
    body["status"] = "failed".into();
    Err(Reply { status: StatusCode::SERVICE_UNAVAILABLE, body: body.to_string() })
}
