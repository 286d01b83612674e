//! HTTP proxies: the nginx configuration of docs/operating/proxies.md, and `X-Forwarded-For`.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Child;

use ciqadamq_tests::openssl::{P256, issue};
use ciqadamq_tests::programs::{self, text};
use ciqadamq_tests::{Account, Broker, BrokerOptions, Version, WAIT, command, eventually, free_addresses};
use serde_json::{Value, json};
use tempfile::TempDir;

const PROXY: &str = "127.0.0.1";

/// Dropping the value kills the process.
struct Nginx {
    child: Child,
    app_url: String,
    browser_url: String,
    _dir: TempDir,
}

/// The first code block in this language below the page's heading "nginx".
fn documented(language: &str) -> &'static str {
    let (_, section) = include_str!("../../../../docs/operating/proxies.md").split_once("\n## nginx\n").unwrap();
    let (_, rest) = section.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

fn documented_options() -> BrokerOptions {
    BrokerOptions::new().set_all(&documented("toml").replace("10.0.0.7", PROXY))
}

impl Nginx {
    fn start(broker: &Broker) -> Self {
        let dir = issue(P256);
        let path = dir.path().display();
        let [apps, browsers] = free_addresses();
        let own_files =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {path};"));
        let config = documented("nginx")
            .replace("65536", "256")
            .replace("10.0.0.11:1883", &broker.tcp.to_string())
            .replace("10.0.0.11:8083", &broker.ws.to_string())
            .replace("listen 8883", &format!("listen {apps}"))
            .replace("listen 443", &format!("listen {browsers}"))
            .replace("/etc/nginx/tls/cert.pem", &format!("{path}/cert"))
            .replace("/etc/nginx/tls/key.pem", &format!("{path}/key"))
            .replace("http {", &format!("http {{ access_log off; {}", own_files.concat()));
        fs::write(dir.path().join("nginx.conf"), config).unwrap();
        // Without a master process, there is only one process to kill. Under root, nginx would give its files to
        // another user, which needs a privilege.
        let settings = format!("daemon off; master_process off; user root; pid {path}/pid;");
        let mut command = programs::find("nginx");
        command.args(["-e", "stderr", "-c", &format!("{path}/nginx.conf"), "-g", &settings]);
        let (app_url, browser_url) = (format!("mqtts://{apps}"), format!("wss://{browsers}/mqtt"));
        let mut nginx = Self { child: command.spawn().unwrap(), app_url, browser_url, _dir: dir };
        eventually("nginx listens", || {
            assert!(nginx.child.try_wait().unwrap().is_none(), "nginx has ended");
            TcpStream::connect(apps).and(TcpStream::connect(browsers)).ok()
        });
        nginx
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// A client at `source` that claims another address.
fn visitor(url: &str, source: &str, account: &Account) -> Value {
    let Account { username, password, .. } = account;
    let headers = json!({"X-Forwarded-For": "ÿ, 203.0.113.9"});
    json!({"url": url, "localAddress": source, "headers": headers, "username": username, "password": password})
}

fn visit(broker: &Broker, visitors: &[Value]) -> Vec<String> {
    let mut node = programs::mqtt_js();
    node.arg(programs::script("visitors.js")).arg(json!(visitors).to_string());
    node.env("API_URL", format!("http://{}", broker.rest.addr)).env("API_TOKEN", &broker.rest.token);
    programs::output(&mut node).lines().map(String::from).collect()
}

#[test]
fn nginx_gives_apps_and_browsers_their_own_addresses_and_throttling() {
    let broker = Broker::start(documented_options().with_unavailable_code().set("auth.brake_failures_per_address", 3));
    let nginx = Nginx::start(&broker);
    let user = broker.user("ua");
    let visitors = [
        visitor(&nginx.app_url, "127.0.0.21", &user),
        visitor(&nginx.browser_url, "127.0.0.22", &user),
        visitor(&format!("ws://{}", broker.ws), "127.0.0.23", &user),
    ];
    assert_eq!(visit(&broker, &visitors), ["127.0.0.21", "127.0.0.22", "127.0.0.23"]);

    let guess = |source: &str, name: &str| {
        visitor(&nginx.browser_url, source, &Account { username: name.into(), ..user.clone() })
    };
    let mut guesses = Vec::from(["a", "b", "c", "a"].map(|name| guess("127.0.0.24", name)));
    guesses.push(guess("127.0.0.25", "a"));
    assert_eq!(visit(&broker, &guesses), [0x86, 0x86, 0x86, 0x88, 0x86].map(|code| format!("refused {code}")));
    eventually("the log names the client", || broker.log().contains("127.0.0.24").then_some(()));
}

/// Acts as the proxy. Returns the socket and the status of the response.
fn upgrade(addr: SocketAddr, start: &str, headers: &str) -> (TcpStream, u16) {
    let mut socket = TcpStream::connect(addr).unwrap();
    socket.set_read_timeout(Some(WAIT)).unwrap();
    let request = format!(
        "{start} /mqtt HTTP/1.1\r\nHost: a\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nSec-WebSocket-Version: 13\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{headers}\r\n\r\n"
    );
    socket.write_all(request.as_bytes()).unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let mut byte = [0];
        socket.read_exact(&mut byte).unwrap();
        head.push(byte[0].into());
    }
    (socket, head[9..12].parse().unwrap())
}

/// Sends a CONNECT, and returns the host that the broker lists.
fn listed_host(broker: &Broker, mut socket: TcpStream, account: &Account, client_id: &str) -> String {
    let connect = account.connect(Version::V311, client_id).encode();
    socket.write_all(&[&[0x82, 0x80 | connect.len() as u8, 0, 0, 0, 0], &connect[..]].concat()).unwrap();
    socket.read_exact(&mut [0; 6]).unwrap();
    let session = broker.rest.session(client_id).unwrap();
    session["address"].as_str().unwrap().parse::<SocketAddr>().unwrap().ip().to_string()
}

#[test]
fn a_proxy_header_counts_before_the_forwarded_address() {
    let broker = Broker::start(documented_options());
    let user = broker.user("ua");
    for (client_id, start, forwarded, expected) in [
        ("a", "PROXY TCP4 192.0.2.1 192.0.2.2 4000 443\r\nGET", "203.0.113.9", "192.0.2.1"),
        ("b", "PROXY UNKNOWN\r\nGET", "203.0.113.9", PROXY),
        ("c", "GET", "203.0.113.9\r\nX-Forwarded-For: 2001:db8::1", "2001:db8::1"),
        ("d", "GET", "203.0.113.9, unknown", PROXY),
    ] {
        let (socket, _) = upgrade(broker.ws, start, &format!("X-Forwarded-For: {forwarded}"));
        assert_eq!(listed_host(&broker, socket, &user, client_id), expected, "{start} {forwarded}");
    }
    // Without a response, a proxy would take the node for down.
    broker.expect_log("192.0.2.3:", || assert_eq!(upgrade(broker.ws, "POST", "X-Forwarded-For: 192.0.2.3").1, 400));
    // The TCP listener still needs the header.
    assert!(!broker.connect(&user.connect(Version::V5, "e")).is_accepted());
}

#[test]
fn the_limit_before_connect_counts_the_forwarded_address() {
    let options = BrokerOptions::new().set("mqtt.forwarded_for_from", [PROXY]).set("mqtt.connect_timeout_secs", 600);
    let broker = Broker::start(options.set("limits.unauthenticated_per_address", 2));
    let user = broker.user("ua");
    let open = |host: &str| {
        let (socket, status) = upgrade(broker.ws, "GET", &format!("X-Forwarded-For: {host}"));
        assert_eq!(status, 101);
        socket
    };
    let _crowd = ["192.0.2.1"; 3].map(open);
    eventually("one is refused", || broker.log().contains("limits.unauthenticated_per_address").then_some(()));
    let hosts = ["192.0.2.2", "192.0.2.3", "192.0.2.4"];
    for (host, socket) in hosts.into_iter().zip(hosts.map(open)) {
        assert_eq!(listed_host(&broker, socket, &user, host), host);
    }
}

#[test]
fn not_every_address_can_be_a_proxy() {
    let dir = TempDir::new().unwrap();
    fs::write(dir.path().join("config.toml"), "mqtt.forwarded_for_from = ['0.0.0.0/0']").unwrap();
    let output = command(dir.path()).arg("check-config").output().unwrap();
    assert!(!output.status.success() && text(&output).contains("choose its own address"), "{}", text(&output));
}
