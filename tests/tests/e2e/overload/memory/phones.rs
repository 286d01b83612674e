//! Devices that read one large message at a limited rate.

use std::io::{ErrorKind, Read as _};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use ciqadamq_tests::amqp::Native;
use ciqadamq_tests::mqtt::{Publish, Value, id, kind};
use ciqadamq_tests::{Account, Client, Connect, Version};

use super::{clean, connect, payload, subscriber};

/// 1 Mbit/s.
pub const BYTES_PER_SEC: usize = 125_000;
pub const TICK: Duration = Duration::from_millis(100);
/// A read makes up for at most this much time, because a link cannot save its capacity for later.
const CATCH_UP: Duration = Duration::from_millis(250);
const DEVICES_PER_USER: usize = 10;

/// Makes a login clean or persistent.
pub type Session = fn(Connect) -> Connect;
pub const CLEAN: Session = |login| login;
pub const PERSISTENT: Session = |login| login.persistent(3600);

/// A device whose socket has the system's default buffers.
pub struct Phone {
    client: Client,
    socket: TcpStream,
    last_read: Instant,
    pub received_bytes: usize,
    /// The length of the PUBLISH, once its first bytes have arrived.
    packet_bytes: Option<usize>,
    /// The bytes of the PUBLISH before its payload.
    head: Vec<u8>,
    pub is_disconnected: bool,
}

impl Phone {
    pub fn new(client: Client) -> Self {
        let socket = client.stream.socket().unwrap();
        socket.set_nonblocking(true).unwrap();
        let last_read = Instant::now();
        Self {
            client,
            socket,
            last_read,
            received_bytes: 0,
            packet_bytes: None,
            head: Vec::new(),
            is_disconnected: false,
        }
    }

    /// Keeps the kernel from growing the socket's buffer until it takes the whole message from the broker.
    pub fn limit_receive_buffer(&self) {
        rustix::net::sockopt::set_socket_recv_buffer_size(&self.socket, 96 * 1024).unwrap();
    }

    /// Reads what the link has carried since the last call, and compares it with the message's payload.
    pub fn read(&mut self, payload: &[u8], bytes_per_sec: usize) {
        let elapsed = std::mem::replace(&mut self.last_read, Instant::now()).elapsed().min(CATCH_UP);
        let unread = self.packet_bytes.unwrap_or(payload.len()) - self.received_bytes;
        let mut buffer = vec![0; (bytes_per_sec * elapsed.as_millis() as usize / 1000).max(4).min(unread)];
        let bytes = match self.socket.read(&mut buffer) {
            Ok(len @ 1..) => &buffer[..len],
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            _ => {
                self.is_disconnected = true;
                return;
            }
        };
        let head_bytes = *self.packet_bytes.get_or_insert_with(|| packet_len(bytes)) - payload.len();
        let of_payload = bytes.get(head_bytes.saturating_sub(self.received_bytes)..).unwrap_or_default();
        let at = self.received_bytes.saturating_sub(head_bytes);
        assert!(payload[at..].starts_with(of_payload), "the payload differs after {at} bytes");
        self.head.extend(&bytes[..bytes.len() - of_payload.len()]);
        self.received_bytes += bytes.len();
    }

    /// Whether the broker has begun to write the message.
    pub fn has_begun(&self) -> bool {
        self.received_bytes > 0 || self.socket.peek(&mut [0]).is_ok()
    }

    pub fn has_message(&self) -> bool {
        self.packet_bytes == Some(self.received_bytes)
    }

    /// Acknowledges the message, and returns the next one's payload.
    pub fn next_payload(&mut self) -> Vec<u8> {
        let number_at = |at: usize| u16::from_be_bytes([self.head[at], self.head[at + 1]]);
        let packet_id = number_at(6 + usize::from(number_at(4)));
        self.socket.set_nonblocking(false).unwrap();
        self.client.ack(kind::PUBACK, packet_id);
        self.client.message().payload
    }

    pub fn ping(mut self) -> bool {
        self.socket.set_nonblocking(false).unwrap();
        self.client.ping()
    }
}

/// The devices of some users, which all get the messages of one room.
pub struct Room {
    users: Vec<Account>,
    pub phones: Vec<Phone>,
}

impl Room {
    pub fn join(node: &Native, devices: usize, session: Session) -> Self {
        let users = users(node, "member", devices);
        let phone = |number: usize| {
            let user = &users[number / DEVICES_PER_USER];
            let login = session(user.connect(Version::V5, &format!("phone{number}")).keep_alive(0));
            Phone::new(subscriber(node, &login, &format!("chat/{}/#", user.userid)))
        };
        Self { phones: (0..devices).map(phone).collect(), users }
    }

    pub fn message(&self, payload: &[u8]) -> Publish {
        let userids: Vec<_> = self.users.iter().map(|user| user.userid.as_str()).collect();
        let list = Value::Pair("x-userids".into(), userids.join(",").into());
        Publish::new("chat/{userid}/room", payload, 1).with(id::USER_PROPERTY, list)
    }
}

/// Connects devices that each subscribe to a topic of their own. Returns them with their topics.
pub fn with_own_topics(node: &Native, devices: usize, session: Session) -> Vec<(Client, String)> {
    let users = users(node, "owner", devices);
    let device = |number: usize| {
        let user = &users[number / DEVICES_PER_USER];
        let login = session(user.connect(Version::V5, &format!("owner{number}")).keep_alive(0));
        let topic = format!("chat/{}/{number}", user.userid);
        (subscriber(node, &login, &topic), topic)
    };
    (0..devices).map(device).collect()
}

/// Connects devices that each have a stored message of their own waiting. Returns them and the messages' content.
pub fn with_own_messages(node: &Native, devices: usize, bytes: usize) -> (Vec<Phone>, Vec<u8>) {
    let users = users(node, "viewer", devices);
    let content = payload(0, 2, bytes);
    let mut backend = connect(node, &clean(node, "uploader"));
    let prepare = |number: usize| {
        let user = &users[number / DEVICES_PER_USER];
        let login = PERSISTENT(user.connect(Version::V5, &format!("viewer{number}")).keep_alive(0));
        let topic = format!("chat/{}/{number}", user.userid);
        subscriber(node, &login, &topic).disconnect();
        backend.publish_burst([Publish::new(topic, &content, 1)]);
        login
    };
    let logins: Vec<_> = (0..devices).map(prepare).collect();
    (logins.iter().map(|login| Phone::new(resume(node, login))).collect(), content)
}

/// Reads until each phone has the picture or is disconnected, or the time is over.
pub fn read_all(phones: &mut [Phone], picture: &[u8], limit: Duration) {
    let began = Instant::now();
    let is_waiting = |phone: &Phone| !phone.has_message() && !phone.is_disconnected;
    while phones.iter().any(is_waiting) && began.elapsed() < limit {
        let next = Instant::now() + TICK;
        phones.iter_mut().filter(|phone| is_waiting(phone)).for_each(|phone| phone.read(picture, BYTES_PER_SEC));
        thread::sleep(next.saturating_duration_since(Instant::now()));
    }
}

/// Resumes a session. Reads only the CONNACK, so that the messages behind it stay in the socket.
fn resume(node: &Native, login: &Connect) -> Client {
    let mut client = Client::open(login, node.broker.tcp).unwrap();
    client.send(&login.encode());
    let mut socket = client.stream.socket().unwrap();
    let mut header = [0; 2];
    socket.read_exact(&mut header).unwrap();
    let mut body = vec![0; header[1].into()];
    socket.read_exact(&mut body).unwrap();
    assert_eq!((header[0], &body[..2]), (0x20, &[1, 0][..]), "the session is not resumed");
    client
}

fn users(node: &Native, prefix: &str, devices: usize) -> Vec<Account> {
    (0..devices.div_ceil(DEVICES_PER_USER)).map(|number| node.broker.user(&format!("{prefix}{number}"))).collect()
}

/// The length of a packet whose Remaining Length takes three bytes.
fn packet_len(start: &[u8]) -> usize {
    assert_eq!(start[0] >> 4, kind::PUBLISH, "the phone is disconnected before its message has begun");
    4 + start[1..4].iter().rev().fold(0, |len, byte| len << 7 | usize::from(byte & 0x7f))
}
