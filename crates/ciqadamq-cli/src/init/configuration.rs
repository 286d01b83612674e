//! Builds the configuration of a node. Without a preset, it starts from the chat settings, and keeps their comments.

use std::net::SocketAddr;
use std::path::Path;

use ciqadamq_config::preset::{BACKEND, BACKEND_FILTERS, BACKEND_SCOPES, CHAT_SETTINGS, INPUT_TOPIC, USERID_PATTERN};
use ciqadamq_config::show_large_size;
use ciqadamq_config::sizing::Sizing;
use toml_edit::{DocumentMut, Item, Table, Value};

use super::InitArgs;
use super::site::{API_PORT, INTERNAL_PORT, LINK_PORT, MQTT_PORT, MQTT_TLS_PORT, Node, Site, WS_PORT, WSS_PORT};

const HEADER: &str = "# Written by `ciqadamq init`. The manual's configuration reference describes every key.\n\
    # After an edit, run `ciqadamq check-config --production` with this file.\n\n";
const PRESET_HEADER: &str = "# Written by `ciqadamq init`. The manual's configuration reference describes every key.\n\
    # Any key here overrides the preset. `ciqadamq check-config --print` shows all values and their sources.\n\
    # After an edit, run `ciqadamq check-config --production` on each node.\n\n";
const URL_COMMENT: &str =
    r#"The broker posts lists of messages and events here, and needs the response {"done": [ids]}."#;

/// Returns all settings of the node.
pub(crate) fn render(site: &Site<'_>, node: &Node) -> anyhow::Result<DocumentMut> {
    let mut document = match &site.size.listed {
        None => preset(site),
        Some(limits) => chat_settings(site, limits)?,
    };
    let mut root = Section(document.as_table_mut());
    production(&mut root, site);
    listeners(&mut root, site, node);
    proxies(&mut root, site);
    backend(&mut root, site);
    logins(&mut root, site.args);
    directories(&mut root, &node.data_dir, &site.secrets_dir());
    cluster(&mut root, site, node)?;
    Ok(document)
}

/// Adds the options that a site with the preset takes as they are, whatever its platform.
#[cfg(unix)]
pub(crate) fn add_options(root: &mut Section<'_>, args: &InitArgs) {
    accepted(root, args);
    if args.userid_pattern != USERID_PATTERN {
        userid_pattern(root, args);
    }
    logins(root, args);
}

fn preset(site: &Site<'_>) -> DocumentMut {
    let mut document = DocumentMut::new();
    let mut root = Section(document.as_table_mut());
    let mut preset = root.section("preset");
    preset.0.decor_mut().set_prefix(PRESET_HEADER);
    preset.set("name", site.args.preset.as_deref().unwrap_or_default());
    let comment = "The limits follow from each node's memory and disk. The store can grow to fill that disk.";
    preset.explain("memory", show_large_size(site.size.memory), comment);
    preset.set("disk", show_large_size(site.size.disk));
    if let Some(url) = &site.args.backend {
        preset.explain("backend_url", url, URL_COMMENT);
    }
    document
}

fn chat_settings(site: &Site<'_>, limits: &Sizing) -> anyhow::Result<DocumentMut> {
    let mut document: DocumentMut = CHAT_SETTINGS.parse()?;
    // The sample's first and last comments describe the sample itself.
    document.set_trailing("");
    let mut root = Section(document.as_table_mut());
    let mqtt = root.section("mqtt");
    mqtt.0.decor_mut().set_prefix(HEADER);
    // A released command line must keep writing the same settings.
    mqtt.0.remove("tcp_nodelay");
    listed_limits(&mut root, site, limits);
    let topics = Value::from_iter([INPUT_TOPIC]);
    root.section("acl").explain("publish_topics", topics, "Devices write to the backend on this topic.");
    Ok(document)
}

fn listed_limits(root: &mut Section<'_>, site: &Site<'_>, sizing: &Sizing) {
    let memory = megabytes(site.size.memory);
    let disk = megabytes(site.size.disk);
    let comment =
        format!("The limits suit {memory} of memory and {disk} of disk. `check-config` shows what they take.");
    let mut mqtt = root.section("mqtt");
    mqtt.explain("msg_max_msgs", integer(sizing.store_messages), &comment);
    mqtt.set("msg_max_bytes", megabytes(sizing.store_bytes));
    mqtt.explain("msg_max_memory_bytes", megabytes(sizing.store_memory), "The store's part of the memory.");
    let comment = "The backend can repeat a publish until it has made this many newer ones.";
    mqtt.explain("idempotency_keys", integer(sizing.idempotency_keys), comment);
    mqtt.explain("max_connections", integer(sizing.connections), "These fit beside a full store.");

    let mut limits = root.section("limits");
    limits.set("input_messages_per_user", integer(sizing.input_messages));
    limits.set("input_bytes_per_user", megabytes(sizing.input_bytes));
    let shares_machine = site.is_cluster() && site.is_local();
    if site.args.memory.is_some() || shares_machine {
        limits.explain("memory_bytes", memory, "The node keeps within this, also on a larger machine.");
    }
}

fn production(root: &mut Section<'_>, site: &Site<'_>) {
    if site.args.preset.is_some() && site.has_tls_at_proxy() {
        let comment = "Only the proxy, the backend and the nodes may reach the plain ports.";
        root.section("production").explain("tls_at_proxy", true, comment);
    }
    accepted(root, site.args);
}

fn accepted(root: &mut Section<'_>, args: &InitArgs) {
    if !args.accept.is_empty() {
        let comment = "`check-config --production` allows these findings.";
        root.section("production").explain("accept", Value::from_iter(&args.accept), comment);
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
    if site.has_tls_at_proxy() {
        mqtt.set("forwarded_for_from", Value::from_iter(proxies));
    }
}

/// Adds what a preset lacks: without one the token and the HTTP group, and otherwise only the site's own userids.
fn backend(root: &mut Section<'_>, site: &Site<'_>) {
    let has_preset = site.args.preset.is_some();
    if !has_preset {
        root.section(&format!("api.tokens.{BACKEND}")).set("scopes", Value::from_iter(BACKEND_SCOPES));
    }
    if !has_preset || site.args.userid_pattern != USERID_PATTERN {
        userid_pattern(root, site.args);
    }
    if !has_preset && let Some(url) = &site.args.backend {
        let mut group = root.section(&format!("http_groups.{BACKEND}"));
        group.explain("url", url, URL_COMMENT);
        group.set("batches", true);
        group.set("filters", Value::from_iter(BACKEND_FILTERS));
    }
}

fn userid_pattern(root: &mut Section<'_>, args: &InitArgs) {
    let comment = "All your userids must match this, and no other second level of your topics may.";
    root.section(&format!("api.tokens.{BACKEND}")).explain("userid_pattern", &args.userid_pattern, comment);
}

fn logins(root: &mut Section<'_>, args: &InitArgs) {
    let Some(issuer) = &args.issuer else { return };
    let mut oidc = root.section("auth.oidc");
    oidc.explain("issuer", issuer, "A client sends its token's sub as the user name, and the token as the password.");
    oidc.set("audience", Value::from_iter(&args.audience));
}

pub fn directories(root: &mut Section<'_>, data_dir: &Path, secrets_dir: &Path) {
    let url = format!("sled://{}", data_dir.join("users").display());
    root.section("db").explain("url", url, "Sessions and messages are stored beside the users.");
    let mut secrets = root.section("secrets");
    secrets.set("provider", "files");
    let comment = "Replace a token's file to rotate it. Keep this directory out of the copies of the data.";
    secrets.explain("dir", text(secrets_dir), comment);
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
    if site.args.preset.is_none() {
        let comment = "This plugin's port cannot use TLS. The nodes exchange their routes without it.";
        root.section("plugins").explain("disable", Value::from_iter(["rmqtt-cluster-raft"]), comment);
    }
    Ok(())
}

pub(crate) struct Section<'a>(pub &'a mut Table);

impl Section<'_> {
    /// Finds or adds the section with this dotted name. A section without keys gets no header.
    pub fn section(&mut self, path: &str) -> Section<'_> {
        let mut table = &mut *self.0;
        for name in path.split('.') {
            let item = table.entry(name).or_insert_with(toml_edit::table);
            table = item.as_table_mut().expect("chat.toml writes each section with a header");
            table.set_implicit(true);
        }
        Section(table)
    }

    /// An existing key keeps its place and its comment.
    pub fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.0[key] = Item::Value(value.into());
    }

    /// Sets a key and its comment.
    pub(crate) fn explain(&mut self, key: &str, value: impl Into<Value>, comment: &str) {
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
