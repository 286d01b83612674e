//! Builds a node's configuration file from the chat settings, whose comments it keeps.

use std::net::SocketAddr;
use std::path::Path;

use ciqadamq_core::EventKind;
use toml_edit::{DocumentMut, Item, Table, Value};

use super::site::{
    API_PORT, BACKEND, CHAT, INTERNAL_PORT, LINK_PORT, MQTT_PORT, MQTT_TLS_PORT, Node, Site, WS_PORT, WSS_PORT,
};

const HEADER: &str = "# Written by `ciqadamq init`. The manual's configuration reference describes every key.\n\
    # After an edit, run `ciqadamq check-config --production` with this file.\n\n";
const INPUT_FILTER: &str = "chatsync/+";

pub fn render(site: &Site<'_>, node: &Node) -> anyhow::Result<String> {
    let mut document: DocumentMut = CHAT.parse()?;
    // The sample's first and last comments describe the sample itself.
    document.set_trailing("");
    let mut root = Section(document.as_table_mut());
    root.section("mqtt").0.decor_mut().set_prefix(HEADER);

    limits(&mut root, site);
    listeners(&mut root, site, node);
    proxies(&mut root, site);
    backend(&mut root, site);
    if !site.args.batches {
        // A released command line must keep writing the same settings.
        for key in ["tcp_nodelay", "max_topic_aliases"] {
            root.section("mqtt").0.remove(key);
        }
    }
    logins(&mut root, site);
    directories(&mut root, site, node);
    cluster(&mut root, site, node)?;
    Ok(document.to_string())
}

fn limits(root: &mut Section<'_>, site: &Site<'_>) {
    let fit = &site.limits;
    let comment = format!("The limits suit {} of memory. `check-config` shows what they take.", megabytes(site.memory));
    let mut mqtt = root.section("mqtt");
    mqtt.explain("msg_max_msgs", integer(fit.store_messages), &comment);
    mqtt.set("msg_max_bytes", megabytes(fit.store_bytes));
    let comment = "The backend can repeat a publish until it has made this many newer ones.";
    mqtt.explain("idempotency_keys", integer(fit.idempotency_keys), comment);
    mqtt.explain("max_connections", integer(fit.connections), "These fit beside a full store.");

    let mut limits = root.section("limits");
    limits.set("input_messages_per_user", integer(fit.input_messages));
    limits.set("input_bytes_per_user", megabytes(fit.input_bytes));
    let shares_machine = site.is_cluster() && site.is_local();
    if site.args.memory.is_some() || shares_machine {
        limits.explain("memory_bytes", megabytes(site.memory), "The node keeps within this, also on a larger machine.");
    }
}

fn listeners(root: &mut Section<'_>, site: &Site<'_>, node: &Node) {
    root.section("api").set("addr", address(site, node, API_PORT));
    let mut mqtt = root.section("mqtt");
    let Some(certificate) = &site.certificate else {
        mqtt.explain("tcp_addr", address(site, node, MQTT_PORT), "These ports have no TLS.");
        mqtt.set("ws_addr", address(site, node, WS_PORT));
        return;
    };
    mqtt.explain("tcp_addr", "", "The plain ports are closed. The node loads a renewed certificate by itself.");
    mqtt.set("ws_addr", "");
    mqtt.set("tls_addr", address(site, node, MQTT_TLS_PORT));
    mqtt.set("wss_addr", address(site, node, WSS_PORT));
    for name in ["mqtt", "api"] {
        root.section(name).set("tls_cert", text(&certificate.path));
        root.section(name).set("tls_key", text(&certificate.key));
    }
}

fn proxies(root: &mut Section<'_>, site: &Site<'_>) {
    let proxies = &site.args.proxy;
    if proxies.is_empty() {
        return;
    }
    let mut mqtt = root.section("mqtt");
    mqtt.explain("proxy_protocol", true, "These proxies must pass on each client's address.");
    mqtt.set("proxy_protocol_from", Value::from_iter(proxies));
    // A proxy that passes TLS through cannot replace the client's own X-Forwarded-For.
    if site.certificate.is_none() {
        mqtt.set("forwarded_for_from", Value::from_iter(proxies));
    }
}

fn backend(root: &mut Section<'_>, site: &Site<'_>) {
    let topics = Value::from_iter(["chatsync/{userid}"]);
    root.section("acl").explain("publish_topics", topics, "Devices write to the backend on this topic.");

    let mut token = root.section(&format!("api.tokens.{BACKEND}"));
    token.set("scopes", Value::from_iter(["publish", "users", "read"]));
    let comment = "All your userids must match this, and no other second level of your topics may.";
    token.explain("userid_pattern", &site.args.userid_pattern, comment);

    if let Some(url) = &site.args.backend {
        let mut groups = root.section(&format!("http_groups.{BACKEND}"));
        let end = if site.args.batches { "a response lists its id" } else { "the response is 2xx" };
        groups.explain("url", url, &format!("The broker posts each message and event here, until {end}."));
        let event_filters = EventKind::ALL.iter().map(|kind| kind.topic("+"));
        groups.set("filters", Value::from_iter([INPUT_FILTER.to_owned()].into_iter().chain(event_filters)));
        if site.args.batches {
            groups.explain(
                "batches",
                true,
                r#"A request has a list of items, and needs the response {"done": [ids]}."#,
            );
        }
    }
}

fn logins(root: &mut Section<'_>, site: &Site<'_>) {
    let Some(issuer) = &site.args.issuer else { return };
    let mut oidc = root.section("auth.oidc");
    oidc.explain("issuer", issuer, "A client sends its token's sub as the user name, and the token as the password.");
    oidc.set("audience", Value::from_iter(&site.args.audience));
}

fn directories(root: &mut Section<'_>, site: &Site<'_>, node: &Node) {
    let url = format!("sled://{}", node.data_dir.join("users").display());
    root.section("db").explain("url", url, "Sessions and messages are stored beside the users.");
    let mut secrets = root.section("secrets");
    secrets.set("provider", "files");
    let comment = "Replace a token's file to rotate it. Keep this directory out of the copies of the data.";
    secrets.explain("dir", text(&site.secrets_dir()), comment);
}

fn cluster(root: &mut Section<'_>, site: &Site<'_>, node: &Node) -> anyhow::Result<()> {
    let mut cluster = root.section("cluster");
    cluster.set("node_id", i64::from(node.id));
    if !site.is_cluster() {
        return Ok(());
    }
    let private = "Only the nodes need this port.";
    let links = site.nodes.iter().map(|node| format!("{}@{}:{LINK_PORT}", node.id, node.host));
    cluster.set("enabled", true);
    cluster.set("leader_id", i64::from(site.nodes[0].id));
    cluster.explain("grpc_laddr", address(site, node, LINK_PORT), private);
    cluster.set("node_grpc_addrs", Value::from_iter(links));
    if let Some(certificate) = &site.certificate {
        cluster.set("peer_tls", true);
        cluster.set("peer_ca", text(certificate.peer_ca()?));
    }
    root.section("api").explain("internal_addr", address(site, node, INTERNAL_PORT), private);
    let comment = "This plugin's port cannot use TLS. The nodes exchange their routes without it.";
    root.section("plugins").explain("disable", Value::from_iter(["rmqtt-cluster-raft"]), comment);
    Ok(())
}

struct Section<'a>(&'a mut Table);

impl Section<'_> {
    /// Finds or adds the section with this dotted name. A section without keys gets no header.
    fn section(&mut self, path: &str) -> Section<'_> {
        let mut table = &mut *self.0;
        for name in path.split('.') {
            let item = table.entry(name).or_insert_with(toml_edit::table);
            table = item.as_table_mut().expect("chat.toml writes each section with a header");
            table.set_implicit(true);
        }
        Section(table)
    }

    /// An existing key keeps its place and its comment.
    fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0[key] = Item::Value(value.into());
    }

    /// Sets a key and its comment.
    fn explain(&mut self, key: &str, value: impl Into<Value>, comment: &str) {
        self.set(key, value);
        if let Some(mut key) = self.0.key_mut(key) {
            key.leaf_decor_mut().set_prefix(format!("# {comment}\n"));
        }
    }
}

fn address(site: &Site<'_>, node: &Node, port: u16) -> String {
    SocketAddr::new(site.listen_ip(node), port).to_string()
}

fn integer(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn megabytes(bytes: u64) -> String {
    format!("{}MB", bytes >> 20)
}

fn text(path: &Path) -> String {
    path.display().to_string()
}
