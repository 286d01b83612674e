//! An AMQP 0-9-1 client that can only declare queues and bind them.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::mqtt::{ANSWER, Login, within};

/// The class and the method, as they start a frame's payload.
type Method = [u8; 4];

const START_OK: Method = [0, 10, 0, 11];
const TUNE_OK: Method = [0, 10, 0, 31];
const CONNECTION_OPEN: Method = [0, 10, 0, 40];
const CHANNEL_OPEN: Method = [0, 20, 0, 10];
const CHANNEL_CLOSE: Method = [0, 20, 0, 40];
const DECLARE: Method = [0, 50, 0, 10];
const BIND: Method = [0, 50, 0, 20];

const METHOD_FRAME: u8 = 1;
const FRAME_END: u8 = 0xCE;
const EMPTY_TABLE: &[u8] = &[0; 4];
const RESERVED: &[u8] = &[0; 2];
const DURABLE: u8 = 0b10;
const EXCLUSIVE: u8 = 0b100;
const PRECONDITION_FAILED: u16 = 406;

/// A connection with one channel. Its exclusive queues last until it is dropped, also after a refusal has closed the channel.
pub struct Binder(TcpStream);

impl Binder {
    pub async fn connect(addr: SocketAddr, login: &Login) -> anyhow::Result<Self> {
        let mut binder = Self(within(ANSWER, TcpStream::connect(addr)).await?);
        binder.0.write_all(b"AMQP\x00\x00\x09\x01").await?;
        binder.receive().await?;
        let response = format!("\0{}\0{}", login.username, login.password);
        let length = (response.len() as u32).to_be_bytes();
        binder
            .send(0, START_OK, &[EMPTY_TABLE, &short("PLAIN"), &length, response.as_bytes(), &short("en_US")])
            .await?;
        let (_, tune) = binder.receive().await?;
        let limits = tune.get(..6).context("connection.tune is too short")?;
        let no_heartbeat = [0; 2];
        binder.send(0, TUNE_OK, &[limits, &no_heartbeat]).await?;
        binder.call(0, CONNECTION_OPEN, &[&short("/"), RESERVED]).await?;
        binder.call(1, CHANNEL_OPEN, &[&short("")]).await?;
        Ok(binder)
    }

    /// Returns `false` if a limit refuses the queue.
    pub async fn declare_queue(&mut self) -> anyhow::Result<bool> {
        self.call(1, DECLARE, &[RESERVED, &short(""), &[EXCLUSIVE], EMPTY_TABLE]).await
    }

    /// The same for a queue that outlives the connection.
    pub async fn declare_durable(&mut self, name: &str) -> anyhow::Result<bool> {
        self.call(1, DECLARE, &[RESERVED, &short(name), &[DURABLE], EMPTY_TABLE]).await
    }

    /// Binds the last queue to the MQTT exchange. Returns `false` if a limit refuses that.
    pub async fn bind(&mut self, key: &str) -> anyhow::Result<bool> {
        self.call(1, BIND, &[RESERVED, &short(""), &short("amq.topic"), &short(key), &[0], EMPTY_TABLE]).await
    }

    async fn call(&mut self, channel: u8, method: Method, fields: &[&[u8]]) -> anyhow::Result<bool> {
        self.send(channel, method, fields).await?;
        let (reply, fields) = self.receive().await?;
        let is_ok = u32::from_be_bytes(reply) == u32::from_be_bytes(method) + 1;
        let is_at_limit = reply == CHANNEL_CLOSE && fields.starts_with(&PRECONDITION_FAILED.to_be_bytes());
        ensure!(is_ok || is_at_limit, "an AMQP request has failed: {}", fields.escape_ascii());
        Ok(is_ok)
    }

    async fn send(&mut self, channel: u8, method: Method, fields: &[&[u8]]) -> anyhow::Result<()> {
        let fields = fields.concat();
        let size = ((method.len() + fields.len()) as u32).to_be_bytes();
        let frame = [&[METHOD_FRAME, 0, channel][..], &size, &method, &fields, &[FRAME_END]].concat();
        Ok(within(ANSWER, self.0.write_all(&frame)).await?)
    }

    async fn receive(&mut self) -> anyhow::Result<(Method, Vec<u8>)> {
        let mut head = [0; 7];
        within(ANSWER, self.0.read_exact(&mut head)).await?;
        let [_, _, _, size @ ..] = head;
        let mut rest = vec![0; u32::from_be_bytes(size) as usize + 1];
        within(ANSWER, self.0.read_exact(&mut rest)).await?;
        let (method, fields) = rest.split_first_chunk().context("an AMQP frame has no method")?;
        Ok((*method, fields.to_vec()))
    }
}

fn short(text: &str) -> Vec<u8> {
    [&[text.len() as u8], text.as_bytes()].concat()
}
