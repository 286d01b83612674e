//! The backend as a web application. It serves all requests concurrently, and publishes through the REST API.

use std::cell::RefCell;
use std::rc::Rc;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use tokio::io::{AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::app::{App, Item, Outlet, Reply};
use super::stage::Tasks;
use crate::api::Api;
use crate::http;

/// A client of `POST /api/v1/publish`, which keeps its connections open.
struct Rest {
    api: Api,
    idle: RefCell<Vec<BufReader<TcpStream>>>,
}

/// Serves the broker's requests. It ends only with an error.
pub async fn serve(listener: TcpListener, app: Rc<App>, api: Api) -> anyhow::Result<()> {
    let rest = Rc::new(Rest { api, idle: RefCell::default() });
    let mut connections = Tasks::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                connections.spawn_local(respond(accepted?.0, app.clone(), rest.clone()));
            }
            Some(ended) = connections.join_next() => ended??,
        }
    }
}

async fn respond(stream: TcpStream, app: Rc<App>, rest: Rc<Rest>) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(stream);
    while let Some(request) = http::read(&mut stream).await? {
        let mut request: Value = serde_json::from_slice(&request.body)?;
        let mut bodies = if request["type"] == "batch" { std::mem::take(list(&mut request)?) } else { vec![request] };
        let done: Vec<Value> = bodies.iter_mut().map(|body| body["id"].take()).collect();
        app.handle(bodies.into_iter().map(item).collect::<anyhow::Result<_>>()?, &*rest).await?;
        let body = json!({"done": done}).to_string();
        let response = format!(
            "HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await?;
    }
    Ok(())
}

fn list(batch: &mut Value) -> anyhow::Result<&mut Vec<Value>> {
    batch["items"].as_array_mut().context("a batch has no items")
}

fn item(mut body: Value) -> anyhow::Result<Item> {
    let topic = body["topic"].as_str().context("an item has no topic")?.to_owned();
    let body = match body["payload"].as_str() {
        Some(payload) => serde_json::from_str(payload)?,
        None => body["event"].take(),
    };
    Ok(Item { topic, body })
}

impl Outlet for Rest {
    async fn publish(&self, replies: Vec<Reply>) -> anyhow::Result<()> {
        let body = json!({"messages": replies.iter().map(message).collect::<Vec<_>>()}).to_string();
        let Api { addr, token } = &self.api;
        let request = format!(
            "POST /api/v1/publish HTTP/1.1\r\nHost: {addr}\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let response = self.exchange(request.as_bytes()).await?;
        let is_stored = response.first_line.starts_with("HTTP/1.1 200");
        ensure!(is_stored, "a publish got {}: {}", response.first_line, String::from_utf8_lossy(&response.body));
        Ok(())
    }
}

impl Rest {
    /// The broker closes a connection that has been idle for long. The idempotency keys make a repeat safe.
    async fn exchange(&self, request: &[u8]) -> anyhow::Result<http::Message> {
        loop {
            let idle = self.idle.borrow_mut().pop();
            let is_reused = idle.is_some();
            let mut stream = match idle {
                Some(stream) => stream,
                None => self.connect().await?,
            };
            if stream.write_all(request).await.is_ok()
                && let Some(response) = http::read(&mut stream).await?
            {
                self.idle.borrow_mut().push(stream);
                return Ok(response);
            }
            ensure!(is_reused, "the API has closed a new connection without a response");
        }
    }

    async fn connect(&self) -> anyhow::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect(self.api.addr).await?;
        stream.set_nodelay(true)?;
        Ok(BufReader::new(stream))
    }
}

fn message(reply: &Reply) -> Value {
    json!({
        "topic": reply.topic(),
        "userids": reply.userids(),
        "payload": reply.payload,
        "qos": 2,
        "idempotency_key": reply.idempotency_key(),
        "properties": {"correlation_data": reply.id, "user_properties": reply.user_property().as_slice()},
    })
}
