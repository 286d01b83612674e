//! The web application behind an HTTP group. It records its requests, and responds as the test says.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::thread;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hmac::{Hmac, Mac as _};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::chatsync::TOPIC;
use crate::{BrokerOptions, WAIT, eventually_within, free_addresses};

/// The secret with which the group of [`Application::options`] signs its requests.
pub const SECRET: &str = "whsec_dGhlIGZpcnN0IHNlY3JldCBvZiB0aGVzZSB0ZXN0cw==";

/// The configuration key of that group's Topic Filters.
pub const FILTERS: &str = "http_groups.app.filters";

/// An HTTP server on loopback.
pub struct Application {
    /// The address that it listens on.
    pub addr: SocketAddr,
    shared: Arc<Shared>,
}

/// A request that the application has received.
#[derive(Debug, Clone)]
pub struct Request {
    /// The request line, such as `POST /index.php?route=mqtt HTTP/1.1`.
    pub line: String,
    /// The headers, by their names as they were sent.
    pub headers: BTreeMap<String, String>,
    /// The body, or null if it is not JSON.
    pub json: Value,
    /// `None` while the application holds the request.
    pub status: Option<u16>,
    /// The number of the request's connection, which counts from 0.
    pub connection: usize,
    body: Vec<u8>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

type Rule = Box<dyn FnMut(&Request) -> Option<u16> + Send>;

type Content = Box<dyn FnMut(&Request) -> String + Send>;

#[derive(Default)]
struct State {
    rule: Option<Rule>,
    content: Option<Content>,
    requests: Vec<Request>,
    has_ended: bool,
}

impl Application {
    /// An application that takes no connection until [`Self::listen`].
    pub fn down() -> Self {
        let [addr] = free_addresses();
        Self { addr, shared: Arc::default() }
    }

    /// Starts an application, which responds with 200 until it gets a rule.
    pub fn start() -> Self {
        let app = Self::down();
        app.listen(None);
        app
    }

    /// Starts to accept connections, with TLS if there is a configuration.
    pub fn listen(&self, tls: Option<Arc<ServerConfig>>) {
        let listener = TcpListener::bind(self.addr).unwrap();
        let shared = self.shared.clone();
        thread::spawn(move || {
            let sockets = listener.incoming().flatten().take_while(|_| !shared.state.lock().unwrap().has_ended);
            for (number, socket) in sockets.enumerate() {
                let (shared, tls) = (shared.clone(), tls.clone());
                thread::spawn(move || match tls {
                    Some(tls) => shared.serve(StreamOwned::new(ServerConnection::new(tls).unwrap(), socket), number),
                    None => shared.serve(socket, number),
                });
            }
        });
    }

    /// The application's URL, without TLS.
    pub fn url(&self) -> String {
        format!("http://{}/index.php?route=mqtt", self.addr)
    }

    /// The rule gives a request's status. With `None`, the request waits for the next rule.
    pub fn respond(&self, rule: impl FnMut(&Request) -> Option<u16> + Send + 'static) {
        self.shared.state.lock().unwrap().rule = Some(Box::new(rule));
        self.shared.changed.notify_all();
    }

    /// Sets the body of the responses. Without this, it acknowledges all items of a batch.
    pub fn write(&self, content: impl FnMut(&Request) -> String + Send + 'static) {
        self.shared.state.lock().unwrap().content = Some(Box::new(content));
    }

    /// All requests, in the order of their arrival.
    pub fn requests(&self) -> Vec<Request> {
        self.shared.state.lock().unwrap().requests.clone()
    }

    /// Waits for at least this many requests that meet a condition, and returns them.
    #[track_caller]
    pub fn wait_for(&self, count: usize, condition: impl Fn(&Request) -> bool) -> Vec<Request> {
        eventually_within(2 * WAIT, &format!("the application has {count} such requests"), || {
            let found: Vec<_> = self.requests().into_iter().filter(&condition).collect();
            (found.len() >= count).then_some(found)
        })
    }

    /// Waits for at least this many requests that got a 2xx response, and returns them.
    #[track_caller]
    pub fn accepted(&self, count: usize) -> Vec<Request> {
        self.wait_for(count, |request| matches!(request.status, Some(200..=299)))
    }

    /// Waits for at least this many requests that have no response yet, and returns them.
    #[track_caller]
    pub fn held(&self, count: usize) -> Vec<Request> {
        self.wait_for(count, |request| request.status.is_none())
    }

    /// Options with the HTTP group `app`, which sends each message of `chatsync` to this application, without batches.
    pub fn options(&self) -> BrokerOptions {
        BrokerOptions::new()
            .set("http_groups.app.url", self.url())
            .set(FILTERS, [TOPIC])
            .set("http_groups.app.batches", false)
            .set("http_groups.app.secret", SECRET)
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        if thread::panicking() {
            self.requests()
                .iter()
                .for_each(|request| eprintln!("{:?}: {:.300}", request.status, request.json.to_string()));
        }
        self.shared.state.lock().unwrap().has_ended = true;
        self.respond(|_| Some(503));
        // Wakes the listener, if there is one.
        TcpStream::connect(self.addr).ok();
    }
}

impl Request {
    /// The header `webhook-id`.
    pub fn id(&self) -> &str {
        &self.headers["webhook-id"]
    }

    /// The items of a batch.
    pub fn items(&self) -> &[Value] {
        self.json["items"].as_array().map_or(&[], Vec::as_slice)
    }

    /// The body that acknowledges these items.
    pub fn done(&self, is_done: impl Fn(&Value) -> bool) -> String {
        let ids: Vec<_> = self.items().iter().filter(|item| is_done(item)).map(|item| &item["id"]).collect();
        json!({"done": ids}).to_string()
    }

    /// Whether one of the request's signatures was made with this secret, which starts with `whsec_`.
    pub fn is_signed_with(&self, secret: &str) -> bool {
        let key = BASE64_STANDARD.decode(secret.strip_prefix("whsec_").unwrap()).unwrap();
        let signed = [self.id().as_bytes(), self.headers["webhook-timestamp"].as_bytes(), &self.body].join(&b'.');
        let mac = Hmac::<Sha256>::new_from_slice(&key).unwrap().chain_update(signed).finalize().into_bytes();
        let expected = format!("v1,{}", BASE64_STANDARD.encode(mac));
        self.headers["webhook-signature"].split(' ').any(|signature| signature == expected)
    }

    fn read(stream: &mut BufReader<impl Read>, connection: usize) -> Option<Self> {
        let mut head = stream.lines().map_while(Result::ok).take_while(|line| !line.is_empty());
        let line = head.next()?;
        let header = |line: String| line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()));
        let headers: BTreeMap<_, _> = head.filter_map(header).collect();
        let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).ok()?;
        Some(Self {
            line,
            headers,
            json: serde_json::from_slice(&body).unwrap_or_default(),
            status: None,
            connection,
            body,
        })
    }
}

impl Shared {
    fn serve(&self, stream: impl Read + Write, connection: usize) {
        let mut stream = BufReader::new(stream);
        while let Some(request) = Request::read(&mut stream, connection) {
            let (status, body) = self.decide(&request);
            let length = body.len();
            let response =
                format!("HTTP/1.1 {status} Status\r\nLocation: /moved\r\nContent-Length: {length}\r\n\r\n{body}");
            if stream.get_mut().write_all(response.as_bytes()).is_err() {
                return;
            }
        }
    }

    fn decide(&self, request: &Request) -> (u16, String) {
        let mut state = self.state.lock().unwrap();
        let position = state.requests.len();
        state.requests.push(request.clone());
        loop {
            if let Some(status) = state.rule.as_mut().map_or(Some(200), |rule| rule(request)) {
                state.requests[position].status = Some(status);
                let body = state.content.as_mut().map_or_else(|| request.done(|_| true), |content| content(request));
                return (status, body);
            }
            state = self.changed.wait(state).unwrap();
        }
    }
}
