//! The overview and the health checks.

use std::net::SocketAddr;
use std::num::NonZero;

use ciqadamq_core::{AMQP_PROTOCOL, Condition, QueueStatus, SessionInfo};
use ciqadamq_os::resources::Usage;
use hyper::StatusCode;
use serde_json::{Value, json};

use super::reply::{Reply, Response};
use super::{Call, Role};

/// The RabbitMQ version whose API this is. Clients choose their calls by it.
pub(super) const API_VERSION: &str = ciqadamq_core::RABBITMQ_VERSION;
pub(super) const PRODUCT: &str = "ciqadamq";

pub(super) fn name(node: u64) -> String {
    format!("{PRODUCT}@node{node}")
}

#[derive(Default)]
struct Totals {
    queues: u64,
    consumers: u64,
    ready: u64,
    unacknowledged: u64,
}

impl Totals {
    fn add(&mut self, consumers: u64, ready: u64, unacknowledged: u64) {
        self.queues += 1;
        self.consumers += consumers;
        self.ready += ready;
        self.unacknowledged += unacknowledged;
    }
}

impl Call {
    pub(super) fn vhost(&self) -> Value {
        let metadata = json!({"description": "", "tags": []});
        json!({"name": self.profile.vhost, "description": "", "tags": [], "metadata": metadata, "tracing": false})
    }

    /// Lists only the node that received the request.
    pub(super) async fn nodes(&self) -> Response {
        self.list(vec![(name(self.app.scx.node.id()), ())], |call, _, ()| Some(call.node())).await
    }

    /// Describes this node. Statically typed clients need every field, so the fields about Erlang are 0 or empty.
    pub(super) fn node(&self) -> Value {
        let usage = Usage::current();
        json!({
            "name": name(self.app.scx.node.id()), "type": "disc", "running": true, "being_drained": false, "partitions": [],
            "uptime": self.app.started.elapsed().as_millis() as u64,
            "os_pid": std::process::id().to_string(),
            "processors": std::thread::available_parallelism().map_or(1, NonZero::get),
            "fd_used": usage.open_files, "fd_total": usage.open_files_max.min(u32::MAX.into()),
            "mem_used": usage.memory_bytes, "mem_limit": usage.memory_bytes_max,
            "disk_free": usage.disk_free_bytes, "disk_free_limit": usage.disk_reserve_bytes,
            "mem_alarm": usage.has_memory_alarm, "disk_free_alarm": self.has_disk_alarm(),
            "run_queue": 0, "proc_total": 0,
            "rates_mode": "none", "enabled_plugins": [], "applications": [],
            "rabbitmq_version": API_VERSION,
        })
    }

    fn has_disk_alarm(&self) -> bool {
        Usage::current().has_disk_alarm() || self.app.deps.directory.status().read_only.is_some()
    }

    /// An MQTT session counts as a queue, and its connection as a consumer. Rates and churn are not measured, but typed clients need their fields.
    pub(super) async fn overview(&self) -> Response {
        let sees_all = Role::of(&self.profile) >= Some(Role::Monitoring);
        let only_user = (!sees_all).then_some(self.user.username.as_str());
        let node = name(self.app.scx.node.id());
        let mut online = 0;
        let mut totals = Totals::default();
        let count_session = |session: SessionInfo| {
            online += usize::from(session.online);
            if session.protocol != AMQP_PROTOCOL {
                totals.add(session.online.into(), session.queued as u64, session.inflight as u64);
            }
        };
        self.visit_sessions(only_user, count_session).await;
        let count_queue = |queue: QueueStatus| {
            totals.add(queue.consumers.into(), queue.ready, queue.unacknowledged);
            None::<()>
        };
        self.visible_queues(count_queue).await;
        let Totals { queues, consumers, ready, unacknowledged } = totals;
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
                "connections": online, "queues": queues, "consumers": consumers, "channels": 0,
                "exchanges": self.app.exchanges().len(),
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
            ["alarms" | "local-alarms"] => self.alarm_check(),
            ["virtual-hosts" | "is-in-service" | "ready-to-serve-clients"] => self.readiness(),
            // The caller has logged in, so this node has loaded its users.
            ["metadata-store", "initialized"] | ["metadata-store", "initialized", "with-data"] => passed(),
            ["below-node-connection-limit"] => self.connection_limit_check(),
            ["reached-target-cluster-size"] => self.cluster_size_check(),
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

    /// Passes if `/ready` would.
    pub(super) fn readiness(&self) -> Response {
        match self.unmet_conditions().first() {
            Some((name, reason)) => failed(json!({"reason": format!("{name}: {reason}")})),
            None => passed(),
        }
    }

    fn unmet_conditions(&self) -> Vec<(String, String)> {
        let conditions = self.app.deps.health.conditions().into_iter();
        let unmet = conditions.filter_map(|(name, condition)| match condition {
            Condition::Unmet(reason) => Some((name.to_string(), reason)),
            _ => None,
        });
        unmet.collect()
    }

    /// Each unmet condition of `/ready` is an alarm, and so is each resource that is nearly used up.
    fn alarm_check(&self) -> Response {
        let usage = Usage::current();
        let resources = [
            ("memory", usage.has_memory_alarm),
            ("disk", self.has_disk_alarm()),
            ("file descriptors", usage.has_file_alarm()),
        ];
        let short = resources.into_iter().filter(|(_, is_short)| *is_short);
        let mut unmet = self.unmet_conditions();
        unmet.extend(short.map(|(resource, _)| (resource.into(), "nearly used up".into())));
        let Some((first, reason)) = unmet.first() else { return passed() };
        let node = name(self.app.scx.node.id());
        let alarms: Vec<_> = unmet.iter().map(|(resource, _)| json!({"node": node, "resource": resource})).collect();
        failed(json!({"reason": format!("{first}: {reason}"), "alarms": alarms}))
    }

    fn connection_limit_check(&self) -> Response {
        let limit = self.app.listener.node.connections_max;
        let connections = usize::try_from(self.app.scx.connections.count()).unwrap_or(0);
        if limit > 0 && connections >= limit {
            return failed(
                json!({"reason": "node connection limit is reached", "limit": limit, "connections": connections}),
            );
        }
        passed()
    }

    /// Fails until as many nodes vote as the configuration lists.
    fn cluster_size_check(&self) -> Response {
        let target = self.app.listener.node.cluster_size;
        let parts = self.app.deps.cluster.all();
        let voters = parts.iter().find(|(name, _)| *name == "users").map_or(0, |(_, users)| users.raft().voters.len());
        if voters < target {
            return failed(json!({"reason": format!("the cluster has {voters} of the {target} configured nodes")}));
        }
        passed()
    }

    /// Fails if stopping this node would cost a quorum. Only the other voters that responded to its last call count as
    /// available.
    fn quorum_check(&self) -> Response {
        for (name, part) in self.app.deps.cluster.all() {
            let raft = part.raft();
            let others =
                raft.peers.iter().filter(|peer| raft.voters.contains(&peer.node) && peer.reachable == Some(true));
            if raft.voters.len() > 1 && others.count() <= raft.voters.len() / 2 {
                return failed(
                    json!({"reason": format!("{name} would lose its quorum without this node"), "queues": []}),
                );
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
        "amqp091" => "amqp",
        "amqps" => "amqp/ssl",
        "mqtts" => "mqtt/ssl",
        "web-mqtt" => "http/web-mqtt",
        name => name,
    }
}

pub(super) fn passed() -> Response {
    Reply::ok(&json!({"status": "ok"}))
}

pub(super) fn failed(mut body: Value) -> Response {
    body["status"] = "failed".into();
    Err(Reply::json(StatusCode::SERVICE_UNAVAILABLE, &body))
}
