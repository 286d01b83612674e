//! The REST API as a backend uses it.

mod access;
mod problems;
mod state;

use std::net::SocketAddr;

use serde_json::Value;

use crate::http::{HttpError, Response, request_with};
use crate::wait::eventually;
use crate::{BrokerOptions, Security, free_addresses, random_token};

/// One node's API with a token.
#[derive(Debug, Clone)]
pub struct Rest {
    /// the API's address
    pub addr: SocketAddr,
    /// management token
    pub token: String,
    /// HTTP or HTTPS
    pub security: Security,
}

impl Rest {
    /// An API without TLS.
    pub fn new(addr: SocketAddr, token: String) -> Self {
        Self { addr, token, security: Security::Plain }
    }

    /// Enables rmqtt-http-api on a free loopback port. Returns the changed options and a client for that API.
    pub fn http_api(options: BrokerOptions) -> (BrokerOptions, Self) {
        let ([addr], token) = (free_addresses(), random_token());
        let options = options
            .args(&["--enable", "rmqtt-http-api"])
            .env("RMQTT_PLUGIN_RMQTT_HTTP_API_HTTP_LADDR", &addr.to_string())
            .env("RMQTT_PLUGIN_RMQTT_HTTP_API_HTTP_BEARER_TOKEN", &token);
        (options, Self::new(addr, token))
    }

    /// Waits until the API accepts connections.
    #[track_caller]
    pub fn wait_listening(&self) {
        eventually("the API listens", || std::net::TcpStream::connect(self.addr).ok());
    }

    /// A request with the token, and JSON if there is any.
    ///
    /// # Panics
    /// If the API does not respond.
    #[track_caller]
    pub fn call(&self, method: &str, path: &str, body: Option<&Value>) -> Response {
        self.try_call(method, path, body).unwrap_or_else(|e| panic!("{method} {path}: {e}"))
    }

    /// Like [`Self::call`], for a node that may be down.
    ///
    /// # Errors
    /// If the API does not respond.
    pub fn try_call(&self, method: &str, path: &str, body: Option<&Value>) -> Result<Response, HttpError> {
        let bearer = format!("Bearer {}", self.token);
        let body = body.map(|body| body.to_string().into_bytes());
        let mut headers = vec![("Authorization", bearer.as_str())];
        if body.is_some() {
            headers.push(("Content-Type", "application/json"));
        }
        request_with(self.security, self.addr, method, path, &headers, body.as_deref())
    }

    /// Asks `/ready` without the token, as a load balancer does.
    pub(crate) fn ready(&self) -> Result<Response, HttpError> {
        request_with(self.security, self.addr, "GET", "/ready", &[], None)
    }

    /// GET
    #[track_caller]
    pub fn get(&self, path: &str) -> Response {
        self.call("GET", path, None)
    }

    /// POST
    #[track_caller]
    pub fn post(&self, path: &str, body: &Value) -> Response {
        self.call("POST", path, Some(body))
    }

    /// PUT
    #[track_caller]
    pub fn put(&self, path: &str, body: &Value) -> Response {
        self.call("PUT", path, Some(body))
    }

    /// PATCH
    #[track_caller]
    pub fn patch(&self, path: &str, body: &Value) -> Response {
        self.call("PATCH", path, Some(body))
    }

    /// DELETE
    #[track_caller]
    pub fn delete(&self, path: &str) -> Response {
        self.call("DELETE", path, None)
    }

    /// Changes a user.
    ///
    /// # Panics
    /// If that is refused.
    #[track_caller]
    pub fn change_user(&self, username: &str, change: &Value) {
        let response = self.patch(&user_path(username), change);
        assert!((200..300).contains(&response.status), "{change}: {} {}", response.status, response.text());
    }

    /// Deletes a user.
    ///
    /// # Panics
    /// If that is refused.
    #[track_caller]
    pub fn delete_user(&self, username: &str) {
        let response = self.delete(&user_path(username));
        assert_eq!(response.status, 204, "{}", response.text());
    }

    /// The session of a client id, if there is one.
    #[track_caller]
    pub fn session(&self, client_id: &str) -> Option<Value> {
        let response = self.get("/api/v1/sessions?limit=1000");
        assert_eq!(response.status, 200, "{}", response.text());
        let body = response.json();
        let sessions = body["sessions"].as_array().unwrap_or_else(|| panic!("no list of sessions: {body}"));
        sessions.iter().find(|session| session["clientid"] == client_id).cloned()
    }

    /// Waits until the session of a client id exists and is offline.
    #[track_caller]
    pub fn wait_offline(&self, client_id: &str) -> Value {
        eventually(&format!("{client_id} is offline"), || self.session(client_id).filter(|s| s["online"] == false))
    }

    /// Waits until there is no session with that client id.
    #[track_caller]
    pub fn wait_gone(&self, client_id: &str) {
        eventually(&format!("{client_id} is gone"), || self.session(client_id).is_none().then_some(()));
    }

    /// The value of a metric, summed over the series whose labels have all these values.
    #[track_caller]
    pub fn metric(&self, name: &str, labels: &[&str]) -> f64 {
        let text = self.get("/metrics").text();
        text.lines()
            .filter(|line| !line.starts_with('#'))
            .filter(|line| line.split(['{', ' ']).next() == Some(name))
            .filter(|line| labels.iter().all(|value| line.contains(&format!("=\"{value}\""))))
            .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
            .sum()
    }
}

/// The path of a user, percent-encoded.
pub(crate) fn user_path(username: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let encoded = username.bytes().map(|b| if plain(b) { char::from(b).to_string() } else { format!("%{b:02X}") });
    format!("/api/v1/users/{}", encoded.collect::<String>())
}
