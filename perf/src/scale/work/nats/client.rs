//! As much of the NATS protocol as the load needs: requests whose responses come to one inbox.

use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::mqtt::{ANSWER, within};
use crate::scale::site::PATIENCE;
use crate::users::random;

pub struct Client {
    pub server_version: String,
    socket: BufReader<TcpStream>,
    inbox: String,
    /// The client writes this when it has read all its input.
    unsent: Vec<u8>,
}

pub struct Message {
    reply_to: Option<String>,
    /// With the headers, if it has any.
    content: String,
}

impl Client {
    pub async fn connect(addr: SocketAddr) -> anyhow::Result<Self> {
        let socket = within(ANSWER, TcpStream::connect(addr)).await?;
        socket.set_nodelay(true)?;
        let mut socket = BufReader::new(socket);
        let mut line = String::new();
        within(ANSWER, socket.read_line(&mut line)).await?;
        let info: Value = serde_json::from_str(line.strip_prefix("INFO ").context("nats-server sent no INFO")?)?;
        let inbox = format!("_INBOX.{}", &random()[..16]);
        let greeting = format!("CONNECT {{\"verbose\":false,\"headers\":true}}\r\nSUB {inbox} 1\r\n");
        socket.write_all(greeting.as_bytes()).await?;
        let server_version = info["version"].as_str().unwrap_or_default().into();
        Ok(Self { server_version, socket, inbox, unsent: Vec::new() })
    }

    /// Calls the JetStream API.
    pub async fn request(&mut self, subject: &str, body: &Value) -> anyhow::Result<Value> {
        self.queue(subject, None, body.to_string().as_bytes())?;
        Ok(serde_json::from_str(&self.response().await?)?)
    }

    /// Adds a request to the next write.
    pub fn queue(&mut self, subject: &str, id: Option<&str>, payload: &[u8]) -> anyhow::Result<()> {
        let Self { inbox, unsent, .. } = self;
        if let Some(id) = id {
            let headers = format!("NATS/1.0\r\nNats-Msg-Id: {id}\r\n\r\n");
            write!(unsent, "HPUB {subject} {inbox} {} {}\r\n{headers}", headers.len(), headers.len() + payload.len())?;
        } else {
            write!(unsent, "PUB {subject} {inbox} {}\r\n", payload.len())?;
        }
        unsent.extend_from_slice(payload);
        unsent.extend_from_slice(b"\r\n");
        Ok(())
    }

    /// Adds the acknowledgement of a consumer's message to the next write.
    pub fn acknowledge(&mut self, message: &Message) -> anyhow::Result<()> {
        let subject = message.reply_to.as_ref().with_context(|| format!("a worker got `{}`", message.content))?;
        Ok(write!(self.unsent, "PUB {subject} 0\r\n\r\n")?)
    }

    /// The next response of JetStream, which must be a success.
    pub async fn response(&mut self) -> anyhow::Result<String> {
        let Message { content, .. } = self.next().await?;
        ensure!(content.starts_with('{') && !content.contains("\"error\""), "JetStream refused a request: {content}");
        Ok(content)
    }

    pub async fn next(&mut self) -> anyhow::Result<Message> {
        loop {
            if self.socket.buffer().is_empty() {
                within(PATIENCE, self.socket.write_all(&self.unsent)).await?;
                self.unsent.clear();
            }
            let mut line = String::new();
            within(PATIENCE, self.socket.read_line(&mut line)).await?;
            match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
                ["MSG", _, _, ref reply_to @ .., bytes] | ["HMSG", _, _, ref reply_to @ .., _, bytes] => {
                    let mut content = vec![0; bytes.parse::<usize>()? + "\r\n".len()];
                    within(PATIENCE, self.socket.read_exact(&mut content)).await?;
                    let reply_to = reply_to.first().map(|subject| (*subject).into());
                    return Ok(Message { reply_to, content: String::from_utf8(content)? });
                }
                ["PING"] => self.unsent.extend_from_slice(b"PONG\r\n"),
                ["INFO", ..] => {}
                [] => bail!("nats-server has closed a connection"),
                _ => bail!("nats-server sent `{}`", line.trim()),
            }
        }
    }
}
