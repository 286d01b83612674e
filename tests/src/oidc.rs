//! An OpenID Connect provider on loopback that serves a discovery document and keys.

use std::collections::HashMap;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};

/// The path of the discovery document.
pub const DISCOVERY: &str = "/.well-known/openid-configuration";

/// The path of the provider's keys.
pub const KEYS: &str = "/keys";

/// What the provider does with the requests for a path.
#[derive(Clone)]
pub enum Response {
    /// The provider responds with this status and body.
    With(u16, String),
    /// The provider redirects to this URL.
    Redirect(String),
    /// The request gets no response.
    Hang,
}

#[derive(Default)]
struct State {
    responses: HashMap<&'static str, Response>,
    requests: Vec<String>,
}

/// A running provider. It responds with 404 on a path that has no response.
pub struct Provider {
    addr: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Provider {
    /// Starts a provider that publishes these JSON Web Keys.
    pub fn start(keys: &[Value]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let provider = Self { addr: listener.local_addr().unwrap(), state: Arc::default() };
        provider.announce(&provider.issuer(), &provider.url(KEYS));
        provider.publish(keys);
        let state = Arc::downgrade(&provider.state);
        thread::spawn(move || {
            while let (Ok((socket, _)), Some(state)) = (listener.accept(), state.upgrade()) {
                // A broker that has given up closes the connection.
                thread::spawn(move || serve(&socket, &state).ok());
            }
        });
        provider
    }

    /// The provider's own URL, which its tokens name as their issuer.
    pub fn issuer(&self) -> String {
        self.url("")
    }

    /// The URL of a path, which is given with its leading slash.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.addr)
    }

    /// Replaces the discovery document.
    pub fn announce(&self, issuer: &str, keys_url: &str) {
        self.respond(DISCOVERY, Response::With(200, json!({"issuer": issuer, "jwks_uri": keys_url}).to_string()));
    }

    /// Replaces the published keys.
    pub fn publish(&self, keys: &[Value]) {
        self.respond(KEYS, Response::With(200, json!({"keys": keys}).to_string()));
    }

    /// Sets the response for a path.
    pub fn respond(&self, path: &'static str, response: Response) {
        self.state.lock().unwrap().responses.insert(path, response);
    }

    /// The number of requests for a path so far.
    pub fn requests(&self, path: &str) -> usize {
        self.state.lock().unwrap().requests.iter().filter(|requested| *requested == path).count()
    }
}

fn serve(mut socket: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let lines = BufReader::new(socket).lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let path = head.first().and_then(|line| line.split(' ').nth(1)).unwrap_or_default();
    let response = {
        let mut state = state.lock().unwrap();
        state.requests.push(path.into());
        state.responses.get(path).cloned().unwrap_or(Response::With(404, String::new()))
    };
    let (status, location, body) = match response {
        Response::With(status, body) => (status, String::new(), body),
        Response::Redirect(url) => (302, format!("Location: {url}\r\n"), String::new()),
        Response::Hang => return io::copy(&mut socket, &mut io::sink()).map(drop),
    };
    let head = format!("HTTP/1.1 {status} X\r\n{location}Connection: close\r\nContent-Length: {}\r\n\r\n", body.len());
    socket.write_all((head + &body).as_bytes())
}
