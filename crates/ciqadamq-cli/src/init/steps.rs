//! Describes a new site, and the commands that start it. Only a command is indented by four spaces.

use std::env;
use std::path::PathBuf;

use ciqadamq_config::production::Risk;
use ciqadamq_config::{Config, capacity};
use reqwest::Url;

use ciqadamq_core::{shell_path, shell_word};

use super::files::absolute;
use super::site::{INTERNAL_PORT, LINK_PORT, Node, Site};

pub fn describe(site: &Site<'_>, config: &Config, accepted: &[Risk]) -> String {
    let program = program();
    let command = |node: &Node, words: &str| format!("\n    {program} {words} --config {}", shell_path(&node.config));
    let on_each = |words: &str| site.nodes.iter().map(|node| command(node, words)).collect::<String>();
    let accept: String = accepted.iter().map(|risk| format!(" --accept {}", shell_word(&risk.key))).collect();
    let start = match (site.is_cluster(), site.is_local()) {
        (false, _) => "Start the node in a terminal of its own",
        (true, true) => "Start each node in a terminal of its own",
        (true, false) => "Start each node on its machine. The first start needs all of them",
    };

    let mut steps = vec![summary(site, config)];
    steps.extend(preparations(site));
    steps.push(format!("Check the configuration:{}", on_each(&format!("check-config --production{accept}"))));
    steps.push(format!("{start}:{}", on_each("serve")));
    steps.push(backend(site));
    steps.push(format!("List the problems of the running site:{}", command(&site.nodes[0], "status")));
    steps.join("\n\n")
}

/// This program as the operator has called it, in a form that works in any directory.
fn program() -> String {
    let called = env::args_os().next().map_or_else(|| "ciqadamq".into(), PathBuf::from);
    let is_from_search_path = called.components().count() == 1;
    if is_from_search_path { shell_path(&called) } else { shell_path(&absolute(&called).unwrap_or(called)) }
}

fn summary(site: &Site<'_>, config: &Config) -> String {
    let mut lines = vec![format!("Wrote a site to {}", site.dir.display())];
    for node in &site.nodes {
        let clients = format!("{} and {}", site.mqtt_url(node), site.websocket_url(node));
        lines.push(format!("node {}: {clients}, with the API and the console at {}", node.id, site.api_url(node)));
    }
    lines.push(format!("token for the console: in {}", site.secrets_dir().join("api-token").display()));
    lines.extend(site.shared_file().map(|path| format!("settings for all nodes: in {}", path.display())));
    lines.push(format!("each node: {}MB of memory, and {}MB of disk", site.size.memory >> 20, site.size.disk >> 20));
    lines.extend(capacity::describe(config));
    lines.push(capacity::describe_users(config));
    lines.join("\n")
}

fn preparations(site: &Site<'_>) -> Vec<String> {
    let has_tls = site.certificate.is_some();
    let mut steps = Vec::new();
    if site.is_cluster() && !site.is_local() {
        let files = if has_tls { "the directory and the TLS files" } else { "the directory" };
        steps.push(format!(
            "Copy {files} to the same place on each machine, and keep the files' modes.\n\
             Let only the nodes reach the ports {LINK_PORT} and {INTERNAL_PORT}."
        ));
    }
    if !has_tls && !site.is_local() {
        steps.push("No port has TLS. Let only the proxy, the backend and the nodes reach them.".into());
    }
    if !site.args.proxy.is_empty() {
        let alternative = if has_tls { "" } else { ", or X-Forwarded-For for a WebSocket" };
        steps.push(format!("Let the proxy send a PROXY header{alternative}, and check /ready on the API."));
    }
    steps
}

fn backend(site: &Site<'_>) -> String {
    let file = site.backend_file();
    let text = format!("Give your backend the settings in {}", file.display());
    match &site.args.backend {
        None => format!(
            "{text}\nWithout --backend, it reads chatsync/+ over MQTT. Create its superuser and its work queue \
             with `ciqadamq users` and `ciqadamq groups declare`."
        ),
        Some(url) if suits_example(url) => format!(
            "{text}\nOr install the example in ciqadamq's source directory:\n    \
             python3 -m venv venv && venv/bin/pip install -r examples/chat-http/requirements.txt\n    \
             npm install --prefix examples/chat\n\n\
             Start the example there in a terminal of its own, and open the address that it prints:\n    \
             venv/bin/python examples/chat-http/app.py {} --demo",
            shell_path(&file)
        ),
        Some(_) => text,
    }
}

/// The example serves plain HTTP on 127.0.0.1.
fn suits_example(url: &str) -> bool {
    Url::parse(url).is_ok_and(|url| url.scheme() == "http" && matches!(url.host_str(), Some("127.0.0.1" | "localhost")))
}
