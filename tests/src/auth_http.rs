//! A service on loopback that speaks RabbitMQ's HTTP authentication protocol.
//!
//! Unless a test overrides a response, every name has the password [`PASSWORD`]. A user may use the keys that start with
//! its name and a dot, and all queues and exchanges.

use std::collections::BTreeMap;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};
use std::{mem, thread};

use crate::{BrokerOptions, WAIT};

/// The password that the service accepts. It has characters that a form must encode.
pub const PASSWORD: &str = "hunter2 &=é";

/// A request that the service has received.
#[derive(Debug, Clone)]
pub struct Request {
    /// The HTTP method.
    pub method: String,
    /// The path without its leading slash.
    pub path: String,
    /// The decoded fields of the form, or of the query if there is no form.
    pub fields: BTreeMap<String, String>,
    /// The header `Authorization`.
    pub authorization: Option<String>,
}

/// What the service does with a request.
#[derive(Clone)]
pub enum Response {
    /// The service responds with this status and body.
    With(u16, String),
    /// The connection closes without a response.
    Close,
    /// The request waits for the next override.
    Hold,
}

type Override = Box<dyn Fn(&Request) -> Option<Response> + Send>;

#[derive(Default)]
struct State {
    requests: Vec<Request>,
    rule: Option<Override>,
    time_per_request: Duration,
    latency: Duration,
    /// When the latest request gets its response.
    busy_until: Option<Instant>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

/// A running service, which stops when this is dropped.
pub struct Service {
    addr: SocketAddr,
    shared: Arc<Shared>,
}

impl Response {
    /// A response with status 200.
    pub fn ok(body: &str) -> Self {
        Self::With(200, body.into())
    }
}

impl Request {
    /// The value of a field, which is empty if the request lacks it.
    pub fn field(&self, name: &str) -> &str {
        self.fields.get(name).map_or("", String::as_str)
    }
}

impl Service {
    /// Starts a service on a free port.
    pub fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let service = Self { addr: listener.local_addr().unwrap(), shared: Arc::default() };
        let shared = Arc::downgrade(&service.shared);
        thread::spawn(move || {
            while let (Ok((socket, _)), Some(shared)) = (listener.accept(), shared.upgrade()) {
                // A broker that has given up closes the connection.
                thread::spawn(move || serve(&socket, &shared).ok());
            }
        });
        service
    }

    /// The URL of a path, which is given without its leading slash.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}/{path}", self.addr)
    }

    /// The keys of the four URLs, which both brokers spell alike, with their values.
    pub fn urls(&self) -> [(String, String); 4] {
        ["user", "vhost", "resource", "topic"].map(|path| (format!("auth_http.{path}_path"), self.url(path)))
    }

    /// Replaces the earlier override. `None` from the rule keeps the usual response.
    pub fn respond(&self, rule: impl Fn(&Request) -> Option<Response> + Send + 'static) {
        self.shared.state.lock().unwrap().rule = Some(Box::new(rule));
        self.shared.changed.notify_all();
    }

    /// Denies the requests that have this value in this field.
    pub fn deny(&self, field: &'static str, value: &'static str) {
        self.respond(move |request| (request.field(field) == value).then(|| Response::ok("deny")));
    }

    /// Responds with status 503 on these paths.
    pub fn fail(&self, paths: &'static [&'static str]) {
        self.respond(|request| paths.contains(&request.path.as_str()).then(|| Response::With(503, String::new())));
    }

    /// Handles one request after another, including those whose client has given up.
    pub fn limit_rate(&self, requests_per_sec: u32) {
        self.shared.state.lock().unwrap().time_per_request = Duration::from_secs(1) / requests_per_sec;
    }

    /// Delays each response, however many requests are open.
    pub fn set_latency(&self, latency: Duration) {
        self.shared.state.lock().unwrap().latency = latency;
    }

    /// Allows every request.
    pub fn allow_all(&self) {
        self.respond(|_| Some(Response::ok("allow")));
    }

    /// Removes the override.
    pub fn reset(&self) {
        self.respond(|_| None);
    }

    /// The requests that have arrived since the last call.
    pub fn take_requests(&self) -> Vec<Request> {
        mem::take(&mut self.shared.state.lock().unwrap().requests)
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.reset();
        drop(mem::take(&mut self.shared));
        // Wakes the thread, unless it has ended already.
        TcpStream::connect(self.addr).ok();
    }
}

impl BrokerOptions {
    /// Enables ciqadamq-auth-http with the URLs of this service.
    pub fn asking(self, service: &Service) -> Self {
        let options = self.set("plugins.enable", ["ciqadamq-auth-http"]).or_set("auth_http.http_method", "get");
        service.urls().into_iter().fold(options, |options, (key, url)| options.set(&key, url))
    }
}

fn serve(mut socket: &TcpStream, shared: &Shared) -> io::Result<()> {
    socket.set_read_timeout(Some(WAIT))?;
    let request = read_request(socket)?;
    let mut state = shared.state.lock().unwrap();
    state.requests.push(request.clone());
    let (status, body) = loop {
        match state.rule.as_ref().and_then(|rule| rule(&request)).unwrap_or_else(|| usual_response(&request)) {
            Response::With(status, body) => break (status, body),
            Response::Close => return Ok(()),
            Response::Hold => state = shared.changed.wait(state).unwrap(),
        }
    };
    let now = Instant::now();
    let due = state.busy_until.map_or(now, |until| until.max(now)) + state.time_per_request;
    state.busy_until = Some(due);
    let latency = state.latency;
    drop(state);
    thread::sleep(due - now + latency);
    // `Location` matters only to a client that follows redirects.
    let head = format!("HTTP/1.1 {status} Status\r\nConnection: close\r\nLocation: /moved");
    socket.write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
}

fn usual_response(request: &Request) -> Response {
    let own_keys = format!("{}.", request.field("username"));
    Response::ok(match request.path.as_str() {
        "user" if request.field("password") == PASSWORD => "allow Device  eu",
        "user" => "deny",
        "topic" if !request.field("routing_key").starts_with(&own_keys) => "deny",
        _ => "allow",
    })
}

fn read_request(socket: &TcpStream) -> io::Result<Request> {
    let mut reader = BufReader::new(socket);
    let head: Vec<_> = reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let header = |wanted: &str| {
        let mut headers = head.iter().filter_map(|line| line.split_once(": "));
        headers.find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|(_, value)| value.to_owned())
    };
    let words: Vec<_> = head.iter().take(1).flat_map(|line| line.split(' ')).collect();
    let [method, target, _] = words[..] else { return Err(io::ErrorKind::InvalidData.into()) };
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let length = header("content-length").map_or(0, |length| length.parse().unwrap());
    let body = io::read_to_string(reader.take(length))?;
    let is_form = header("content-type").is_some_and(|kind| kind == "application/x-www-form-urlencoded");
    let form = if is_form { &body } else { query };
    let pairs = form.split('&').filter_map(|pair| pair.split_once('='));
    Ok(Request {
        method: method.into(),
        path: path[1..].into(),
        fields: pairs.map(|(name, value)| (decode(name), decode(value))).collect(),
        authorization: header("authorization"),
    })
}

fn decode(text: &str) -> String {
    let text = text.replace('+', " ");
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at(2);
        bytes.push(u8::from_str_radix(digits, 16).unwrap());
        bytes.extend(rest.as_bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
