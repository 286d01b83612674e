//! A site of one node from `init`, with a backend and with devices that speak MQTT.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ciqadamq_tests::programs::script;
use ciqadamq_tests::{
    Account, Broker, Client, Response, Server, eventually, eventually_within, free_addresses, request, unix_millis,
};
use hmac::{Hmac, Mac as _};
use serde_json::{Value, json};
use sha2::Sha256;

use super::{Node, Operator, loopback_host};

const README: &str = include_str!("../../../../../../examples/chat-http/README.md");
const GUIDE: &str = include_str!("../../../../../../docs/chat-backend.md");
const LOG: &str = "backend.log";
/// MQTT, MQTT over WebSocket, and the API.
const PORTS: [u16; 3] = [1883, 8083, 8090];
const START: Duration = Duration::from_secs(60);

/// Dropping the value ends the backend and the node.
pub struct Trial<'a> {
    pub broker: Broker,
    operator: &'a Operator,
    pub backend_addr: SocketAddr,
    backend: Option<Server>,
    _node: Node<'a>,
}

impl<'a> Trial<'a> {
    /// Runs `init` with these further flags, and starts the node.
    pub fn start(operator: &'a Operator, flags: &str) -> Self {
        Self::start_edited(operator, flags, |file| file)
    }

    /// Like [`Self::start`], with an edit of the configuration that `init` has written.
    pub fn start_edited(operator: &'a Operator, flags: &str, edit: fn(String) -> String) -> Self {
        let [backend_addr] = free_addresses();
        let (broker, node) = start_site(operator, "site", 1, backend_addr, flags, edit);
        Self { broker, operator, backend_addr, backend: None, _node: node }
    }

    /// Starts another site, in the directory `second`, which posts to the same backend.
    pub fn start_second_cell(&self) -> (Broker, Node<'a>) {
        start_site(self.operator, "second", 2, self.backend_addr, "--preset chat", |file| file)
    }

    /// Runs the command that `init` prints. The examples of earlier releases take no `--demo`.
    pub fn start_app(&mut self, flags: &str) {
        let line = format!("exec venv/bin/python examples/chat-http/app.py site/backend.env {flags}");
        self.start_backend(self.operator.shell(&line));
    }

    /// Runs the command of the example's README, with further rooms. It replaces a running backend.
    pub fn start_gunicorn(&mut self, rooms: &Value) {
        let line = README.lines().find(|line| line.starts_with("venv/bin/gunicorn ")).unwrap();
        let line = line.replace("127.0.0.1:3000", &self.backend_addr.to_string());
        let mut command = self.operator.shell(&format!("exec {line} --config \"$CHANGES\""));
        command.env("CHANGES", script("work/chat_gunicorn.py"));
        command.env("PYTHONPATH", "examples/chat-http").env("ROOMS", rooms.to_string());
        self.start_backend(command);
    }

    /// Runs the guide's backend with the guide's command, in a directory that gets its database. `more` is appended to the code.
    pub fn start_guide(&mut self, directory: &str, more: &str) {
        let (_, rest) = GUIDE.split_once("```python\n").unwrap();
        let (code, _) = rest.split_once("```").unwrap();
        self.operator.write(&format!("{directory}/backend.py"), &format!("{code}{more}"));
        // All servers of an account would share this socket's path.
        self.operator.write("gunicorn.conf.py", "control_socket_disable = True\n");
        let line = GUIDE.lines().find(|line| line.starts_with("venv/bin/gunicorn ")).unwrap();
        let line = line.trim_end_matches(" &").replace("127.0.0.1:3000", &self.backend_addr.to_string());
        let line = format!("set -a; . site/backend.env; exec {line} --chdir {directory}");
        let mut command = self.operator.shell(&line);
        // The tests' commands trust an empty file, which httpx cannot load.
        command.env_remove("SSL_CERT_FILE");
        self.start_backend(command);
    }

    /// Connects the only device of a new user.
    pub fn device(&self, userid: &str) -> Device {
        self.device_of(&self.broker.user(userid))
    }

    /// Connects a user's only device, and resumes its session if it has one.
    pub fn device_of(&self, user: &Account) -> Device {
        Device::connect(&self.broker, user)
    }

    /// Returns when the broker has the device's last acknowledgement.
    pub fn disconnect(&self, device: Device) {
        device.client.disconnect();
        self.broker.rest.wait_offline(&device.userid);
    }

    /// Signs a request as the broker does.
    pub fn post(&self, body: &Value) -> Response {
        let body = body.to_string();
        let timestamp = (unix_millis() / 1000).to_string();
        let secret = self.operator.variable("WEBHOOK_SECRET");
        let key = STANDARD.decode(secret.strip_prefix("whsec_").unwrap()).unwrap();
        let signature = format!("v1,{}", STANDARD.encode(hmac(&key, &format!("test.{timestamp}.{body}"))));
        let headers = [
            ("webhook-id", "test"),
            ("webhook-timestamp", timestamp.as_str()),
            ("webhook-signature", signature.as_str()),
        ];
        request(self.backend_addr, "POST", "/events", &headers, Some(body.as_bytes())).unwrap()
    }

    /// Posts a list, and returns the ids that are done.
    #[track_caller]
    pub fn post_list(&self, items: &[Value]) -> Value {
        self.post(&json!({"type": "batch", "items": items})).json()["done"].take()
    }

    /// The password that `chat_gunicorn.py` gives to one of the demonstration's devices.
    pub fn password_of(&self, username: &str) -> String {
        format!("password-of-{username}")
    }

    /// Asks the backend for a page. `login` is `USERNAME:PASSWORD`.
    pub fn get(&self, path: &str, login: Option<&str>) -> Response {
        let authorization = login.map(|login| format!("Basic {}", STANDARD.encode(login)));
        let headers: Vec<_> = authorization.iter().map(|value| ("Authorization", value.as_str())).collect();
        request(self.backend_addr, "GET", path, &headers, None).unwrap()
    }

    /// The lines of the backend's output that start with this text.
    pub fn printed(&self, start: &str) -> Vec<String> {
        self.operator.read(LOG).lines().filter(|line| line.starts_with(start)).map(String::from).collect()
    }

    #[track_caller]
    pub fn wait_for_line(&self, start: &str) -> String {
        eventually(&format!("the backend prints `{start}`"), || self.printed(start).pop())
    }

    pub fn stop_backend(&mut self) {
        self.backend = None;
    }

    /// Replaces a running backend.
    pub fn start_backend(&mut self, mut command: Command) {
        // The previous backend must leave the port first.
        self.stop_backend();
        command.env("PYTHONDONTWRITEBYTECODE", "1");
        self.backend = Some(Server::start(command, self.backend_addr, self.operator.path(LOG)));
    }
}

pub struct Device {
    pub client: Client,
    userid: String,
}

impl Device {
    pub fn connect(broker: &Broker, user: &Account) -> Self {
        let mut client = broker.resume_session(user, &user.userid);
        client.subscribe(&[&format!("chat/{}/#", user.userid)]);
        Self { client, userid: user.userid.clone() }
    }

    pub fn send(&mut self, body: &Value) {
        self.client.publish_ok(&format!("chatsync/{}", self.userid), &body.to_string(), 1);
    }

    /// Returns the payload of the next message, which must have this last level and this id.
    #[track_caller]
    pub fn expect(&mut self, level: &str, id: &str) -> Value {
        let message = self.client.message();
        let body: Value = serde_json::from_slice(&message.payload).unwrap();
        assert_eq!((message.topic, body["id"].as_str()), (format!("chat/{}/{level}", self.userid), Some(id)));
        body
    }
}

/// Runs `init` for the directory `dir`, and starts its node. `number` chooses the node's address and its log.
fn start_site<'a>(
    operator: &'a Operator,
    dir: &str,
    number: u8,
    backend: SocketAddr,
    flags: &str,
    edit: fn(String) -> String,
) -> (Broker, Node<'a>) {
    let host = loopback_host(backend, number);
    let printed = operator.run(&format!("init {dir} --node {host} --backend http://{backend}/events {flags}"));
    let file = format!("{dir}/ciqadamq.toml");
    operator.write(&file, &edit(operator.read(&file)));
    let serve = super::commands(&printed).find(|line| line.contains(" serve ")).unwrap();
    let node = Node::start(operator, usize::from(number - 1), serve);
    let addresses = PORTS.map(|port| SocketAddr::from((host, port)));
    let broker = Broker::external(addresses, operator.read(&format!("{dir}/secrets/api-token")).trim());
    eventually_within(START, "the node is ready", || broker.is_ready().then_some(()));
    (broker, node)
}

fn hmac(key: &[u8], text: &str) -> Vec<u8> {
    Hmac::<Sha256>::new_from_slice(key).unwrap().chain_update(text).finalize().into_bytes().to_vec()
}
