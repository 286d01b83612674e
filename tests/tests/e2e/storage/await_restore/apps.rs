//! Apps on `ciqadamq-client` and the backend `examples/chat-http` run throughout the restore of a site from `init`.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::Duration;

use ciqadamq_tests::{BrokerOptions, Cluster, Server, Site, SiteOptions, TlsFiles, Zones, eventually_within, programs};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::wait_awaiting;

const PASSWORD: &str = "the password of every app";
const BACKEND_PORT: u16 = 8001;
/// It covers the client's longest delay between two attempts on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);

#[test]
fn client_js_apps_return_to_a_restored_cluster_and_reload_their_history() {
    let dir = TempDir::with_prefix("ciqadamq-apps-").unwrap();
    let backend = format!("--backend=http://{}:{BACKEND_PORT}/events", Site::BACKEND_HOST);
    let init_args = vec![backend, "--accept=http_groups.backend.url".into()];
    let mut cluster = Cluster::prepare_site(&SiteOptions { init_args, ..Default::default() }, |_| BrokerOptions::new());
    cluster.launch();
    let _backend = start_backend(cluster.site(), dir.path());
    let apps = [
        App::start(&cluster, dir.path(), "u1", Some("u1-phone")),
        App::start(&cluster, dir.path(), "u2", Some("u2-phone")),
        App::start(&cluster, dir.path(), "u3", None),
    ];
    let [writer, ..] = &apps;
    apps.iter().for_each(|app| app.wait_for_reloads(1));
    writer.write(0..5);
    apps.iter().for_each(|app| app.wait_for_texts(0..5));
    cluster.order(2, &["backup", "saved"]);
    writer.write(5..10);
    apps.iter().for_each(|app| app.wait_for_texts(0..10));
    let reloads = apps.each_ref().map(App::reloads);

    (1..=3).for_each(|n| cluster.destroy(n, "data"));
    writer.write(10..15);
    for n in 1..=3 {
        let file = fs::read_to_string(cluster[n].config()).unwrap();
        fs::write(cluster[n].config(), format!("await_restore = true\n{file}")).unwrap();
        cluster[n].spawn();
    }
    cluster.nodes().iter().for_each(wait_awaiting);
    for app in &apps {
        let is_refusal = |line: &str| line.contains("a restore is not complete") && line.contains(&app.username);
        eventually_within(PATIENCE, &format!("{} reaches the empty cluster", app.username), || {
            cluster.nodes().iter().any(|node| node.log().lines().any(is_refusal)).then_some(())
        });
    }
    cluster.order(2, &["restore", "saved"]);

    for (app, before) in apps.iter().zip(reloads) {
        app.wait_for_reloads(before + 1);
    }
    writer.write(15..20);
    for app in &apps {
        app.wait_for_texts(0..20);
        assert!(app.texts(Some("history")).is_superset(&(0..10).collect()), "{}", app.username);
        let calls = app.lines("calls");
        assert!(calls.iter().all(|call| call["code"] != "credentials"), "{calls:?}");
    }
}

fn start_backend(site: &Site, dir: &Path) -> Server {
    let addr = SocketAddr::from((Zones::CLIENTS, BACKEND_PORT));
    let mut command = programs::chat_python();
    command.arg(programs::script("work/chat_http.py")).arg(site.dir().join("backend.env"));
    command.arg(format!("--listen={addr}"));
    command.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/chat-http"));
    command.env("USERIDS", "u1,u2,u3").env("PASSWORD", PASSWORD).env("BROKEN_FILE", dir.join("never"));
    site.use_name_servers(&mut command);
    Server::start(command, addr, dir.join("backend.log"))
}

/// A process of `clients/ledger`. Without a client id, it is a browser's tab.
struct App {
    username: String,
    dir: PathBuf,
    process: Child,
}

impl App {
    fn start(cluster: &Cluster, parent: &Path, userid: &str, client_id: Option<&str>) -> Self {
        let username = format!("{userid}-app");
        let settings = json!({
            "urls": Site::HOSTS.map(|host| format!("wss://{host}:{}", cluster[1].ws.port())),
            "historyUrl": format!("http://{}:{BACKEND_PORT}/history", Site::BACKEND_HOST),
            "userid": userid,
            "username": username,
            "password": PASSWORD,
            "clientId": client_id,
        });
        let dir = parent.join(userid);
        fs::create_dir(&dir).unwrap();
        let mut command = programs::client_js();
        command.arg(programs::script("ledger/main.js")).arg(settings.to_string());
        command.current_dir(&dir).env("NODE_EXTRA_CA_CERTS", cluster[1].dir().join(TlsFiles::CA));
        cluster.site().use_name_servers(&mut command);
        Self { username, dir, process: command.stdin(Stdio::piped()).spawn().unwrap() }
    }

    /// Sends each number as a text to the room of all users.
    fn write(&self, numbers: Range<usize>) {
        for number in numbers {
            let order = json!({"order": "send", "body": {"room": "u1,u2,u3", "text": number.to_string()}});
            writeln!(self.process.stdin.as_ref().unwrap(), "{order}").unwrap();
        }
    }

    fn wait_for_texts(&self, numbers: Range<usize>) {
        let what = format!("{} has stored the texts {numbers:?}", self.username);
        let expected = numbers.collect();
        eventually_within(PATIENCE, &what, || (self.texts(None) == expected).then_some(()));
    }

    /// Also waits for the app's subscription.
    fn wait_for_reloads(&self, count: usize) {
        eventually_within(PATIENCE, &format!("{} has reloaded {count} times", self.username), || {
            let state = self.lines("calls").into_iter().rfind(|call| call["event"] == "state")?;
            (state["state"] == "connected" && self.reloads() >= count).then_some(())
        });
    }

    fn reloads(&self) -> usize {
        self.lines("calls").iter().filter(|call| call["event"] == "reloaded").count()
    }

    /// The stored texts from this source, or from any.
    fn texts(&self, source: Option<&str>) -> BTreeSet<usize> {
        let stored = self.lines("texts").into_iter().filter(|line| source.is_none_or(|name| line["source"] == name));
        stored.map(|line| line["text"].as_str().unwrap().parse().unwrap()).collect()
    }

    /// The complete lines of one of the app's files, which may not exist yet.
    fn lines(&self, file: &str) -> Vec<Value> {
        let text = fs::read_to_string(self.dir.join(file)).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }
}

impl Drop for App {
    fn drop(&mut self) {
        // Either call fails only if the process has ended already.
        self.process.kill().and_then(|()| self.process.wait()).ok();
    }
}
