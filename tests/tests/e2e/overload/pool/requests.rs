//! A backend's connection to the REST API. It stays open between requests, as the pools of HTTP libraries do.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use ciqadamq_tests::Rest;

use super::archive::payload;

const CHUNK_BYTES: usize = 16 << 10;
const RESPONSE_WAIT: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    Length,
    Chunks,
}

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// In lower case.
    pub head: String,
    pub body: String,
}

pub struct Connection {
    socket: BufReader<TcpStream>,
    token: String,
}

/// The body of a request that publishes a message of this size for each id.
pub fn batch(ids: &[String], bytes: usize) -> Vec<u8> {
    let message = |id: &String| format!(r#"{{"topic":"bulk/rest","qos":1,"payload":"{}"}}"#, payload(id, bytes));
    format!(r#"{{"messages":[{}]}}"#, ids.iter().map(message).collect::<Vec<_>>().join(",")).into_bytes()
}

impl Connection {
    pub fn open(rest: &Rest) -> io::Result<Self> {
        let socket = TcpStream::connect(rest.addr)?;
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(RESPONSE_WAIT))?;
        socket.set_write_timeout(Some(RESPONSE_WAIT))?;
        Ok(Self { socket: BufReader::new(socket), token: rest.token.clone() })
    }

    pub fn publish(&mut self, body: &[u8], framing: Framing) -> io::Result<Response> {
        self.begin((framing == Framing::Length).then_some(body.len()))?;
        match framing {
            Framing::Length => self.send(body)?,
            Framing::Chunks => {
                for chunk in body.chunks(CHUNK_BYTES).chain([&[][..]]) {
                    self.send(&[format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat())?;
                }
            }
        }
        self.response()
    }

    /// Sends the head of a request. Without a length, the body must come in chunks.
    pub fn begin(&mut self, length: Option<usize>) -> io::Result<()> {
        let framing = length.map_or("Transfer-Encoding: chunked".into(), |bytes| format!("Content-Length: {bytes}"));
        let head = format!(
            "POST /api/v1/publish HTTP/1.1\r\nHost: broker\r\nAuthorization: Bearer {}\r\n\
             Content-Type: application/json\r\n{framing}\r\n\r\n",
            self.token
        );
        self.send(head.as_bytes())
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.get_mut().write_all(bytes)
    }

    pub fn response(&mut self) -> io::Result<Response> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if self.socket.read_line(&mut head)? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let head = head.to_ascii_lowercase();
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = String::new();
        self.socket.by_ref().take(length.unwrap_or(0)).read_to_string(&mut body)?;
        Ok(Response { status: head[9..12].parse().unwrap(), head, body })
    }
}

impl Response {
    pub fn closes(&self) -> bool {
        self.head.contains("connection: close")
    }
}
