//! Reads HTTP/1.1 requests and responses from a connection that stays open.

use anyhow::Context as _;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::TcpStream;

/// A request or a response.
pub struct Message {
    pub first_line: String,
    pub body: Vec<u8>,
}

/// Reads the next message, which must have a `Content-Length`. Returns `None` if the connection ends before it.
pub async fn read(stream: &mut BufReader<TcpStream>) -> anyhow::Result<Option<Message>> {
    let mut lines = stream.lines();
    // A peer may close an idle connection with a reset.
    let Ok(Some(first_line)) = lines.next_line().await else {
        return Ok(None);
    };
    let mut length = None;
    while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = Some(value.trim().parse()?);
        }
    }
    let mut body = vec![0; length.with_context(|| format!("`{first_line}` has no Content-Length"))?];
    stream.read_exact(&mut body).await?;
    Ok(Some(Message { first_line, body }))
}
