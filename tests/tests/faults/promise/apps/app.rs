//! One process of `tests/clients/ledger`, which follows orders.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, MutexGuard};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use ciqadamq_tests::{Cluster, Signal, Site, programs};
use serde_json::{Value, json};

use super::RELAY_HOST;
use super::relay::Relay;
use crate::promise::example::PASSWORD;
use crate::promise::runs_without;

/// Only the step that fills an outbox reaches this number of messages.
pub const OUTBOX_LIMIT: usize = 40;

/// A device, beginning with its userid.
pub struct Plan(pub &'static str, pub Form, pub Transport, pub Route, pub Storage);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Phone,
    Tab,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    Tls,
    WebSocket,
}

#[derive(PartialEq, Eq)]
pub enum Route {
    Direct,
    Relayed,
}

#[derive(PartialEq, Eq)]
pub enum Storage {
    /// The app's own `ClientStorage`.
    File,
    /// The package's `sqlStorage`.
    Sqlite,
}

/// `tests/clients/ledger/app.js` has a method for each.
pub enum Order<'a> {
    Send(&'a Value),
    Pause,
    Resume,
    Reload,
    /// The handler fails this many times.
    Fail(u64),
    /// The process kills itself in the handler, when it has stored this many texts.
    Die(u64),
    Confirm(u64),
}

/// Dropping the value kills the process.
pub struct App {
    /// A phone uses it as its client id.
    pub name: String,
    pub userid: &'static str,
    pub form: Form,
    pub transport: Transport,
    pub relay: Option<Relay>,
    process: Mutex<Process>,
}

struct Process {
    command: Command,
    child: Child,
}

impl App {
    /// The device keeps its files in a directory of its name below `parent`.
    pub fn start(plan: Plan, cluster: &Cluster, parent: &Path, authorities: &Path) -> Self {
        let Plan(userid, form, transport, route, storage) = plan;
        let nodes = cluster.nodes().iter().map(|node| if transport == Transport::Tls { node.tcp } else { node.ws });
        let relay = (route == Route::Relayed).then(|| Relay::start(nodes.clone()));
        let urls: Vec<_> = match &relay {
            Some(relay) => relay.ports().map(|port| transport.url(RELAY_HOST, port)).collect(),
            None => Site::HOSTS.iter().zip(nodes).map(|(host, node)| transport.url(host, node.port())).collect(),
        };
        let settings = json!({
            "urls": urls,
            "historyUrl": format!("https://{}/history", Site::BACKEND_HOST),
            "hasSqlite": storage == Storage::Sqlite,
            "hasPrintedClient": runs_without("client"),
        });
        let mut command = command(userid, form, settings, parent);
        command.env("NODE_EXTRA_CA_CERTS", authorities);
        cluster.site().use_name_servers(&mut command);
        Self { name: name_of(userid, form), userid, form, transport, relay, process: Process::start(command) }
    }

    /// Like [`Self::start`], for a device that asks the backend for its login and its cell when a broker refuses it.
    pub fn start_in_cells(userid: &'static str, form: Form, url: &str, backend: SocketAddr, parent: &Path) -> Self {
        let settings = json!({
            "urls": [url],
            "backendUrl": format!("http://{backend}"),
            "historyUrl": format!("http://{backend}/history"),
        });
        let process = Process::start(command(userid, form, settings, parent));
        Self { name: name_of(userid, form), userid, form, transport: Transport::WebSocket, relay: None, process }
    }

    /// A kill loses the orders that the process has not read yet.
    pub fn order(&self, order: Order<'_>) {
        let line = match order {
            Order::Send(body) => json!({"order": "send", "body": body}),
            Order::Pause => json!({"order": "pause"}),
            Order::Resume => json!({"order": "resume"}),
            Order::Reload => json!({"order": "reload"}),
            Order::Fail(calls) => json!({"order": "fail", "calls": calls}),
            Order::Die(texts) => json!({"order": "die", "texts": texts}),
            Order::Confirm(number) => json!({"order": "confirm", "number": number}),
        };
        let written = self.process().child.stdin.as_ref().unwrap().write_all(format!("{line}\n").as_bytes());
        assert!(written.is_ok(), "{} has ended by itself", self.name);
    }

    /// Sends any bytes to the backend.
    pub fn send_payload(&self, payload: &[u8]) {
        self.order(Order::Send(&json!({"base64": BASE64_STANDARD.encode(payload)})));
    }

    pub fn signal(&self, signal: Signal) {
        signal.send(self.process().child.id());
    }

    /// Sends SIGKILL, and starts a new process, which connects.
    pub fn kill_and_start(&self) {
        let mut process = self.process();
        process.child.kill().unwrap();
        let status = process.child.wait().unwrap();
        assert_eq!(status.code(), None, "{} has ended by itself", self.name);
        process.child = process.command.spawn().unwrap();
    }

    pub fn is_running(&self) -> bool {
        self.process().child.try_wait().unwrap().is_none()
    }

    pub fn assert_running(&self) {
        assert!(self.is_running(), "{} has ended by itself", self.name);
    }

    fn process(&self) -> MutexGuard<'_, Process> {
        self.process.lock().unwrap()
    }
}

impl Transport {
    fn url(self, host: &str, port: u16) -> String {
        match self {
            Self::Tls => format!("mqtts://{host}:{port}"),
            Self::WebSocket => format!("wss://{host}:{port}/mqtt"),
        }
    }
}

impl Process {
    fn start(mut command: Command) -> Mutex<Self> {
        let child = command.spawn().unwrap();
        Mutex::new(Self { command, child })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

fn name_of(userid: &str, form: Form) -> String {
    format!("{userid}-{form:?}").to_lowercase()
}

/// Creates the device's directory, and adds the settings that all devices have.
fn command(userid: &str, form: Form, mut settings: Value, parent: &Path) -> Command {
    let name = name_of(userid, form);
    settings["userid"] = json!(userid);
    settings["username"] = json!(format!("{userid}-app"));
    settings["password"] = json!(PASSWORD);
    settings["clientId"] = json!((form == Form::Phone).then_some(&name));
    settings["outboxLimit"] = json!(OUTBOX_LIMIT);

    let dir = parent.join(&name);
    fs::create_dir(&dir).unwrap();
    let output = File::create(dir.join("output")).unwrap();
    let mut command = programs::client_js();
    // The optimising compiler would nearly double the CPU time of each start.
    command.arg("--no-opt").arg(programs::script("ledger/main.js")).arg(settings.to_string()).current_dir(dir);
    command.stdin(Stdio::piped()).stdout(output.try_clone().unwrap()).stderr(output);
    command
}
