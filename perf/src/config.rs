//! Where nodes are, and what the brokers are told.

use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::Context as _;
use ciqadamq_tests::Zones;

use crate::broker::{Kind, Setup};
use crate::transport::Transport;
use crate::{init, rabbitmq, users};

/// What one node listens on.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    pub mqtt: SocketAddr,
    pub ws: SocketAddr,
    pub tls: SocketAddr,
    pub api: SocketAddr,
    pub grpc: SocketAddr,
    pub raft: SocketAddr,
    pub amqp: SocketAddr,
}

impl Place {
    /// Nodes on 127.0.0.1, .2 and so on, all with the same ports, which are free.
    pub fn several(nodes: u8) -> anyhow::Result<Vec<Self>> {
        let ips: Vec<IpAddr> = (1..=nodes).map(|node| Ipv4Addr::new(127, 0, 0, node).into()).collect();
        let ports = free_ports(&ips)?;
        Ok(ips.iter().map(|ip| Self::new(*ip, ports)).collect())
    }

    /// Nodes in new network namespaces, where every port is free.
    pub fn in_zones(nodes: u8) -> Vec<Self> {
        let ports = std::array::from_fn(|index| 10_000 + index as u16);
        (1..=nodes).map(|node| Self::new(Zones::address(node).into(), ports)).collect()
    }

    fn new(ip: IpAddr, ports: [u16; 7]) -> Self {
        let [mqtt, ws, tls, api, grpc, raft, amqp] = ports.map(|port| SocketAddr::new(ip, port));
        Self { mqtt, ws, tls, api, grpc, raft, amqp }
    }

    #[cfg(test)]
    pub fn at(addr: SocketAddr) -> Self {
        Self { mqtt: addr, ws: addr, tls: addr, api: addr, grpc: addr, raft: addr, amqp: addr }
    }
}

/// Free now on all these addresses; all are held until all are chosen, so they differ.
fn free_ports<const N: usize>(ips: &[IpAddr]) -> anyhow::Result<[u16; N]> {
    // Below the range that outgoing connections take their ports from: the load opens thousands.
    const RANGE: std::ops::Range<u32> = 10_000..30_000;
    // Others every time: a broker that does not ask for addresses to be reused cannot have those of one that has just ended.
    static STARTS: AtomicU32 = AtomicU32::new(0);
    let start = std::process::id().wrapping_mul(61).wrapping_add(STARTS.fetch_add(1, Ordering::Relaxed) * 16);
    let mut candidates = RANGE.map(|n| (RANGE.start + (n + start % RANGE.end) % (RANGE.end - RANGE.start)) as u16);
    let mut held = Vec::new();
    let mut ports = [0; N];
    for port in &mut ports {
        loop {
            *port = candidates.next().context("no free port")?;
            let all: Result<Vec<_>, _> = ips.iter().map(|ip| TcpListener::bind((*ip, *port))).collect();
            if let Ok(all) = all {
                held.push(all);
                break;
            }
        }
    }
    Ok(ports)
}

/// Writes what node `node` (from 0) of a broker needs into its directory and adds the arguments.
pub fn configure(
    kind: Kind,
    dir: &Path,
    places: &[Place],
    node: usize,
    setup: &Setup,
    token: &str,
    command: &mut Command,
) -> anyhow::Result<()> {
    let Place { mqtt, ws, tls, api, grpc, amqp, .. } = places[node];
    let write = |name: &str, text: String| {
        let path = dir.join(name);
        fs::write(&path, text).map(|()| path)
    };
    match kind {
        Kind::Own | Kind::OwnNodelay | Kind::Ciqadamq => {
            // Cheap hashes: thousands of users are made, and not what is measured.
            command.env("ARGON2_M_COST", "8").env("ARGON2_T_COST", "1").env("AUTH_PEPPER", users::random());
            command.env("API_TOKEN", token).env_remove("CIQADAMQ_CONFIG");
            command.env("RUST_LOG", "warn");
            if let Some((binary, options)) = setup.own.as_ref().zip(setup.init.as_ref()) {
                let path = init::write_site(binary, options, &setup.sections, dir, &places[node], token)?;
                command.arg("--config").arg(path);
                return Ok(());
            }
            let (scheme, db) = if kind.is_own() { ("sled", "data/users") } else { ("redb", "users.db") };
            let db = dir.join(db);
            let nodelay = if kind == Kind::OwnNodelay { "tcp_nodelay = true\n" } else { "" };
            let mut more = if kind.is_own() { setup.mqtt.clone() } else { String::new() };
            if setup.transport.has_tls() {
                crate::tls::write_identity(dir, "tls.pem")?;
                let key = if setup.transport == Transport::Tls { "tls_addr" } else { "wss_addr" };
                more += &format!("{key} = \"{tls}\"\ntls_cert = \"tls.pem\"\ntls_key = \"tls.pem\"\n");
            }
            let mut text = format!(
                "[mqtt]\ntcp_addr = \"{mqtt}\"\nws_addr = \"{ws}\"\n{nodelay}{more}[api]\naddr = \"{api}\"\n[db]\nurl = \"{scheme}://{}\"\n",
                db.display()
            );
            if setup.has_amqp {
                text += &format!("[rabbitmq]\namqp_addr = \"{amqp}\"\n");
            }
            if places.len() > 1 {
                text += &of_cluster(places, node);
                // 1.0 has none of these keys.
                text += if kind.is_own() { &*setup.cluster } else { "" };
            }
            if kind.is_own() {
                command.arg("--config");
            }
            command.arg(write("ciqadamq.toml", text)?);
        }
        Kind::Mosquitto => {
            let text = format!("listener {} {}\nallow_anonymous true\n", mqtt.port(), mqtt.ip());
            // Its own bounds are for a few clients; the others have these, or more.
            let mut text = text + "max_queued_messages 1000\nmax_inflight_messages 0\nlog_type error\n";
            // Only on request, because some builds lack WebSocket. Without `socket_domain` it may listen on all addresses.
            if setup.transport == Transport::WebSocket {
                text += &format!("listener {} {}\nprotocol websockets\nsocket_domain ipv4\n", ws.port(), ws.ip());
            }
            command.arg("-c").arg(write("mosquitto.conf", text)?);
        }
        Kind::Flashmq => {
            // It keeps a lock file in its home directory.
            command.env("HOME", dir).arg("--config-file").arg(write("flashmq.conf", of_flashmq(&places[node]))?);
        }
        Kind::Nats => {
            // By default it syncs every two minutes, and so acknowledges messages that are not on the disk.
            let text = format!(
                "server_name: perf\nlisten: \"{api}\"\nmqtt {{ listen: \"{mqtt}\" }}\n\
                 jetstream {{ store_dir: {dir:?}, sync_interval: always }}\n"
            );
            command.arg("-c").arg(write("nats.conf", text)?);
        }
        Kind::Rmqttd => {
            let plugins = dir.join("plugins");
            fs::create_dir_all(&plugins)?;
            let mut startups = "";
            if places.len() > 1 {
                startups = "default_startups = [\"rmqtt-cluster-raft\"]\n";
                fs::write(plugins.join("rmqtt-cluster-raft.toml"), of_rmqttd_cluster(places))?;
                fs::write(plugins.join("rmqtt-http-api.toml"), format!("http_laddr = \"{api}\"\n"))?;
            }
            let text = format!(
                "[node]\nid = {}\n[plugins]\ndir = {plugins:?}\n{startups}[rpc]\nserver_addr = \"{grpc}\"\n\
                 [log]\nto = \"console\"\nlevel = \"warn\"\n\
                 [listener.tcp.external]\naddr = \"{mqtt}\"\nallow_anonymous = true\n",
                node + 1
            );
            command.arg("-f").arg(write("rmqtt.toml", text)?);
        }
        Kind::Rabbitmq => rabbitmq::configure(dir, places, node, token, command)?,
    }
    Ok(())
}

/// One thread, and queues as long as ours. Without `storage_dir` it keeps sessions in memory.
fn of_flashmq(place: &Place) -> String {
    let listener = |protocol: &str, addr: SocketAddr| {
        format!(
            "listen {{\nprotocol {protocol}\ninet_protocol ip4\ninet4_bind_address {}\nport {}\n}}\n",
            addr.ip(),
            addr.port()
        )
    };
    format!(
        "thread_count 1\nallow_anonymous true\nlog_level error\n\
         max_qos_msg_pending_per_client 1000\nmax_qos_bytes_pending_per_client 67108864\n{}{}",
        listener("mqtt", place.mqtt),
        listener("websockets", place.ws)
    )
}

/// The routing plugin's settings in rmqttd: those which our broker gives it. With its own defaults, one client waits 400 ms to get in.
fn of_rmqttd_cluster(places: &[Place]) -> String {
    format!(
        "leader_id = 1\nnode_grpc_addrs = {}\nraft_peer_addrs = {}\nworker_threads = 1\n\
         raft.heartbeat = \"5ms\"\nraft.heartbeat_tick = 20\nraft.election_tick = 100\n\
         raft.proposal_batch_size = 60\nraft.proposal_batch_timeout = \"0ms\"\nraft.max_size_per_msg = 1048576\n",
        list(places, "", |place| place.grpc),
        list(places, "", |place| place.raft),
    )
}

/// The nodes' addresses, each behind its number.
fn list(places: &[Place], scheme: &str, addr: impl Fn(&Place) -> SocketAddr) -> String {
    let all: Vec<String> =
        (1..).zip(places).map(|(number, place)| format!("\"{number}@{scheme}{}\"", addr(place))).collect();
    format!("[{}]", all.join(", "))
}

/// `[cluster]`, which ciqadamq 1.0 reads as well.
fn of_cluster(places: &[Place], node: usize) -> String {
    let Place { grpc, raft, .. } = places[node];
    format!(
        "[cluster]\nenabled = true\nnode_id = {}\nleader_id = 1\ngrpc_laddr = \"{grpc}\"\nraft_laddr = \"{raft}\"\n\
         node_grpc_addrs = {}\nraft_peer_addrs = {}\nnode_api_addrs = {}\n",
        node + 1,
        list(places, "", |place| place.grpc),
        list(places, "", |place| place.raft),
        list(places, "http://", |place| place.api),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_differ_by_address_and_by_port() {
        let places = Place::several(2).unwrap();
        let all = |place: &Place| [place.mqtt, place.ws, place.api, place.grpc, place.raft];
        let mut all: Vec<_> = places.iter().flat_map(all).collect();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), 10);
        assert_eq!(places[0].mqtt.port(), places[1].mqtt.port());
        assert_eq!(places[1].mqtt.ip(), Ipv4Addr::new(127, 0, 0, 2));
    }

    #[test]
    fn nodes_of_a_cluster_know_each_other_by_number() {
        let places = Place::several(2).unwrap();
        let text = of_cluster(&places, 1);
        assert!(text.contains("node_id = 2\n"), "{text}");
        assert!(text.contains(&format!("[\"1@{}\", \"2@{}\"]", places[0].raft, places[1].raft)), "{text}");
        assert!(text.contains(&format!("\"2@http://{}\"", places[1].api)), "{text}");
    }

    /// Otherwise what is compared is two configurations.
    #[test]
    fn a_cluster_of_rmqttd_has_the_settings_that_ours_has_by_default() {
        let defaults = include_str!("../../configs/ciqadamq.toml");
        let theirs = of_rmqttd_cluster(&Place::several(3).unwrap());
        let same = [
            ("tick_ms = 5", "raft.heartbeat = \"5ms\""),
            ("heartbeat_tick = 20", "raft.heartbeat_tick = 20"),
            ("election_tick = 100", "raft.election_tick = 100"),
            ("proposal_batch_size = 60", "raft.proposal_batch_size = 60"),
            ("proposal_batch_timeout_ms = 0", "raft.proposal_batch_timeout = \"0ms\""),
        ];
        for (our, their) in same {
            assert!(defaults.lines().any(|line| line == format!("#{our}")), "{our}");
            assert!(theirs.lines().any(|line| line == their), "{their}");
        }
    }
}
