//! `perf --external` against brokers that the tests start.
#![allow(clippy::unwrap_used)]

mod common;

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use common::{broker, cell, measure, rows};
use serde_json::{Value, json};
use tempfile::TempDir;

const TOKEN: &str = "7c1d09e4b6a35f82d0c97e41a8b3f6527c1d09e4";
const PASSWORD: &str = "password-of-the-test-account";
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn an_external_broker_is_measured_and_keeps_no_users_or_sessions() {
    let node = Node::start();
    let args = format!(
        "--external-api {} --external-token-file token --external-ws {} --external-name staging --websocket --persistent --rounds 2",
        node.api, node.ws
    );
    let linux = cfg!(target_os = "linux");
    let pid = if linux { format!("--external-pid {}", node.child.id()) } else { String::new() };
    node.perf(&format!("{args} {pid}")).unwrap();
    let rows = rows(&node.dir.path().join("perf-results.csv"));
    assert_eq!(rows.len(), 4);
    for row in &rows {
        assert_eq!([cell(row, "broker"), cell(row, "delivered")], ["staging", "40"]);
        assert_eq!(!cell(row, "cpu_us_per_delivery").is_empty(), linux, "{row:?}");
        assert_eq!(!cell(row, "kb_per_connection").is_empty(), linux && cell(row, "round") == "1", "{row:?}");
    }
    assert_eq!(node.count("users"), 0);
    wait_for("the sessions to end", || (node.count("sessions") == 0).then_some(()));
}

#[test]
fn an_external_broker_with_an_existing_account_runs_beside_ours() {
    let node = Node::start();
    let user = json!({"username": "bench", "userid": "bench", "password": PASSWORD, "superuser": true});
    node.request("POST /api/v1/users", &user.to_string()).unwrap();
    let args = format!("--subs 4 --msgs 20 --persistent --external {} --external-username bench", node.mqtt);
    let file = node.dir.path().join("password");
    let args: Vec<_> = args.split(' ').chain(["--external-password-file", file.to_str().unwrap()]).collect();
    measure("deliveries", &args, node.dir.path());
    let rows = rows(&node.dir.path().join("perf-results.csv"));
    let results: Vec<_> = rows.iter().map(|row| [cell(row, "broker"), cell(row, "delivered")]).collect();
    assert_eq!(results, [["ciqadamq", "40"], ["ciqadamq", "40"], ["external", "40"], ["external", "40"]]);
    assert_eq!(cell(&rows[3], "cpu_us_per_delivery"), "", "CPU time is unknown without a process id");
    assert_eq!(node.count("users"), 1);
    wait_for("the sessions to end", || (node.count("sessions") == 0).then_some(()));
}

#[test]
fn a_failure_names_its_cause_prints_no_secret_and_leaves_no_users() {
    let node = Node::start();
    let api = format!("--external-api {} --external-token-file", node.api);
    for (args, cause) in [
        ("--websocket", "--external-ws"),
        ("--external-pid 4294967295", "--external-pid"),
        ("--external-name a,b", "--external-name"),
        ("--external-name mosquitto --peer mosquitto", "--external-name"),
        ("--external-username bench", "--external-password-file"),
        ("--external-username unknown --external-password-file password", "refused CONNECT"),
        (&format!("{api} missing"), "cannot read `missing`"),
        (&format!("{api} ciqadamq.toml"), "one line"),
        (&format!("{api} password"), "status 401"),
        // This fails after the users are created: the API refuses the WebSocket upgrade.
        (&format!("{api} token --websocket --external-ws {}", node.api), "HTTP error"),
    ] {
        let error = node.perf(args).unwrap_err();
        assert!(error.contains(cause), "{args}: {error}");
        assert!(!error.contains(TOKEN) && !error.contains(PASSWORD), "{args}");
    }
    assert_eq!(node.count("users"), 0);
}

/// A mock broker acknowledges no message, so it receives exactly one window of them.
#[test]
fn the_session_type_and_the_window_reach_the_wire() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let (addr, dir) = (listener.local_addr().unwrap(), tempfile::tempdir().unwrap());
    let args = "--subs 1 --msgs 1000 --rate 1000000 --window 256 --persistent";
    let tool = std::thread::spawn(move || perf(dir.path(), addr, args));
    let accept = |clean_session: bool| {
        let (mut stream, _) = wait_for("a connection", || listener.accept().ok());
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(TIMEOUT)).unwrap();
        let connect = packet_body(&mut stream).unwrap();
        assert_eq!(connect[7] & 0x02 != 0, clean_session);
        stream.write_all(&[0x20, 2, 0, 0]).unwrap();
        (stream, connect[12..].to_vec())
    };
    let (mut subscriber, client_id) = accept(false);
    packet_body(&mut subscriber).unwrap();
    subscriber.write_all(&[0x90, 3, 0, 1, 1]).unwrap();
    let (mut publisher, _) = accept(true);
    for _ in 0..256 {
        packet_body(&mut publisher).unwrap();
    }
    publisher.shutdown(Shutdown::Write).unwrap();
    assert_eq!(publisher.read(&mut [0]).unwrap(), 0, "the publisher exceeded its window");
    assert_eq!(accept(true).1, client_id, "the tool must end the persistent session");
    assert!(tool.join().unwrap().unwrap_err().contains("publisher"));
}

/// A ciqadamq process. Its directory also holds the files `token` and `password`.
struct Node {
    child: Child,
    dir: TempDir,
    mqtt: SocketAddr,
    ws: SocketAddr,
    api: SocketAddr,
}

impl Node {
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let [mqtt, ws, api] = [(); 3].map(|()| free_addr());
        let config = format!("[mqtt]\ntcp_addr = \"{mqtt}\"\nws_addr = \"{ws}\"\n[api]\naddr = \"{api}\"");
        for (name, text) in [("ciqadamq.toml", &*config), ("token", TOKEN), ("password", PASSWORD)] {
            fs::write(dir.path().join(name), format!("{text}\n")).unwrap();
        }
        let log_path = dir.path().join("log");
        let log = File::create(&log_path).unwrap();
        let mut command = Command::new(broker().canonicalize().unwrap());
        command.args(["--config", "ciqadamq.toml"]).current_dir(&dir).env_clear();
        command.envs([("API_TOKEN", TOKEN), ("ARGON2_M_COST", "8"), ("ARGON2_T_COST", "1")]);
        let child = command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap();
        let mut node = Self { child, dir, mqtt, ws, api };
        wait_for("the broker to start", || {
            assert!(node.child.try_wait().unwrap().is_none(), "{}", fs::read_to_string(&log_path).unwrap());
            node.request("GET /ready", "").ok()
        });
        node
    }

    fn perf(&self, args: &str) -> Result<(), String> {
        perf(self.dir.path(), self.mqtt, &format!("--subs 4 --msgs 20 {args}"))
    }

    fn count(&self, collection: &str) -> usize {
        let body = self.request(&format!("GET /api/v1/{collection}"), "").unwrap();
        serde_json::from_str::<Value>(&body).unwrap()[collection].as_array().expect(&body).len()
    }

    /// Returns the body of a successful response. HTTP/1.0 rules out chunked encoding.
    fn request(&self, route: &str, body: &str) -> io::Result<String> {
        let mut stream = TcpStream::connect(self.api)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        let headers = format!("Host: {}\r\nAuthorization: Bearer {TOKEN}\r\nContent-Type: application/json", self.api);
        write!(stream, "{route} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len())?;
        let response = io::read_to_string(stream)?;
        match response.split_once("\r\n\r\n") {
            Some((head, body)) if head.starts_with("HTTP/1.0 2") => Ok(body.into()),
            _ => Err(io::Error::other(response)),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // The process may have exited already.
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

/// Measures only the broker at `addr`, with no broker binary available. Returns stderr on failure.
fn perf(dir: &Path, addr: SocketAddr, args: &str) -> Result<(), String> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ciqadamq-perf"));
    command.args(["deliveries", "--only-peers", "--external", &addr.to_string()]).args(args.split_whitespace());
    let output = command.current_dir(dir).env_clear().output().unwrap();
    if output.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&output.stderr).into_owned()) }
}

/// Picks a port above the tool's own range and below the ephemeral range, so that neither takes it before the broker does.
fn free_addr() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    wait_for("a free port", || {
        let port = 30_000 + (std::process::id() % 128 * 16 + NEXT.fetch_add(1, Ordering::Relaxed)) % 2048;
        TcpListener::bind(("127.0.0.1", port as u16)).ok()?.local_addr().ok()
    })
}

fn wait_for<T>(what: &str, mut poll: impl FnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(began.elapsed() < TIMEOUT, "timed out waiting for {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Reads an MQTT packet of less than 16 KiB.
fn packet_body(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut header = [0; 3];
    stream.read_exact(&mut header[..2])?;
    if header[1] & 0x80 != 0 {
        stream.read_exact(&mut header[2..])?;
    }
    let mut body = vec![0; usize::from(header[1] & 0x7F) + 128 * usize::from(header[2])];
    stream.read_exact(&mut body)?;
    Ok(body)
}
