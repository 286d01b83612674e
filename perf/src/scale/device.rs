//! Logins of devices with persistent sessions. CONNECT and SUBSCRIBE go in one write, which saves a round trip.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use tokio::net::TcpSocket;

use super::site::{DEVICES, PATIENCE, Site, userid};
use crate::mqtt::{self, ANSWER, Connection, Login, within};
use crate::transport::Stream;

/// The broker limits the logins in progress from one address, and each address has only about 28,000 ports.
const SOURCE_ADDRESSES: usize = 64;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const DISCONNECT: [u8; 2] = [0xE0, 0];
/// "Server unavailable" in MQTT 3.1.1 and in MQTT 5.
const UNAVAILABLE: [u8; 2] = [3, 0x88];

/// A device that can log in.
pub struct Device {
    pub number: usize,
    pub client_id: String,
    pub login: Login,
    /// Subscribed at QoS 1 with the login. Empty for a device that resumes its session.
    pub filters: Vec<String>,
    /// With it, the device speaks MQTT 5, and its session ends within a second after this time.
    pub expires: Option<Instant>,
}

/// A device that has logged in.
pub struct Online {
    pub connection: Connection,
    pub is_session_present: bool,
    /// Attempts that the broker refused as unavailable or closed.
    pub retries: usize,
}

impl Device {
    /// Device `number` of the site, with its private filter and `fanout/#`.
    pub fn new(site: &Site, number: usize) -> Self {
        let filters = vec![format!("+/{}/#", userid(number / DEVICES)), "fanout/#".into()];
        Self { filters, ..Self::returning(site, number) }
    }

    /// The same device when it relies on its stored subscriptions.
    pub fn returning(site: &Site, number: usize) -> Self {
        let login = site.login(number / DEVICES);
        Self { number, client_id: format!("device-{number}"), login, filters: Vec::new(), expires: None }
    }

    /// Logs in and subscribes. Like a real device, it tries again while the broker is unavailable.
    pub async fn connect(&self, addr: SocketAddr) -> anyhow::Result<Online> {
        let began = Instant::now();
        let mut retries = 0;
        loop {
            let error = match within(ANSWER, self.attempt(addr)).await {
                Ok(online) => return Ok(Online { retries, ..online }),
                Err(error) => error,
            };
            // A reset can overtake the CONNACK of a refusal, because the broker closes with the SUBSCRIBE unread.
            let is_temporary =
                matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::ConnectionReset | ErrorKind::UnexpectedEof);
            if !is_temporary || began.elapsed() > PATIENCE / 5 {
                return Err(error).with_context(|| format!("`{}` cannot log in", self.client_id));
            }
            retries += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn attempt(&self, addr: SocketAddr) -> io::Result<Online> {
        let socket = TcpSocket::new_v4()?;
        socket.set_nodelay(true)?;
        // Closing then resets the connection, which leaves no port in TIME_WAIT.
        socket.set_zero_linger()?;
        let source = Ipv4Addr::new(127, 0, 1, 1 + (self.number % SOURCE_ADDRESSES) as u8);
        socket.bind((source, 0).into())?;
        let mut connection = Connection::new(Stream::Tcp(socket.connect(addr).await?));
        connection.send(&self.packets()).await?;
        let connack = connection.next().await?;
        let is_session_present = match (connack.kind(), connack.body) {
            (mqtt::CONNACK, [flags, 0, ..]) => flags & 1 == 1,
            (mqtt::CONNACK, [_, code, ..]) if UNAVAILABLE.contains(code) => return Err(ErrorKind::ResourceBusy.into()),
            (kind, body) => return Err(io::Error::other(format!("CONNECT was answered with type {kind}, {body:?}"))),
        };
        while !self.filters.is_empty() {
            let packet = connection.next().await?;
            match packet.kind() {
                mqtt::SUBACK if packet.body.ends_with(&vec![1; self.filters.len()]) => break,
                // A resumed session's messages may come first.
                mqtt::PUBLISH => {}
                kind => {
                    return Err(io::Error::other(format!(
                        "SUBSCRIBE was answered with type {kind}, {:?}",
                        packet.body
                    )));
                }
            }
        }
        Ok(Online { connection, is_session_present, retries: 0 })
    }

    fn packets(&self) -> Vec<u8> {
        let mut body = Vec::new();
        mqtt::put(&mut body, b"MQTT");
        body.push(if self.expires.is_some() { 5 } else { 4 });
        // A user name and a password, no Clean Start, and no Keep Alive.
        body.extend_from_slice(&[0xC0, 0, 0]);
        if let Some(expires) = self.expires {
            // The only property is the Session Expiry Interval.
            body.extend_from_slice(&[5, 0x11]);
            body.extend_from_slice(&secs_until(expires).to_be_bytes());
        }
        for text in [&self.client_id, &self.login.username, &self.login.password] {
            mqtt::put(&mut body, text.as_bytes());
        }
        let mut packets = Vec::new();
        mqtt::frame(0x10, &body, &mut packets);
        if self.filters.is_empty() {
            return packets;
        }
        let mut body = vec![0, 1];
        if self.expires.is_some() {
            body.push(0);
        }
        for filter in &self.filters {
            mqtt::put(&mut body, filter.as_bytes());
            body.push(1);
        }
        mqtt::frame(0x82, &body, &mut packets);
        packets
    }
}

impl Online {
    /// Disconnects, and waits until the broker has closed the connection.
    pub async fn leave(mut self) -> anyhow::Result<()> {
        within(ANSWER, self.connection.send(&DISCONNECT)).await?;
        loop {
            match within(ANSWER, self.connection.next()).await {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::TimedOut => {
                    bail!("the broker stays connected after DISCONNECT")
                }
                Err(_) => return Ok(()),
            }
        }
    }

    /// Fails unless the broker had the device's session.
    pub fn resumed(self) -> anyhow::Result<Self> {
        ensure!(self.is_session_present, "a device has lost its session");
        Ok(self)
    }
}

/// An expiry interval that ends at `time` or within a second after it. It is never 0, which has another meaning.
pub fn secs_until(time: Instant) -> u32 {
    time.saturating_duration_since(Instant::now()).as_secs() as u32 + 1
}

/// Passes each payload to `handle`, and acknowledges it. It ends only with an error.
pub async fn consume(mut connection: Connection, handle: impl Fn(&[u8]) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut pubacks = Vec::new();
    loop {
        let packet = connection.next().await.context("a subscriber has lost its connection")?;
        ensure!(packet.kind() == mqtt::PUBLISH, "a subscriber got a packet of type {}", packet.kind());
        let (id, payload) = packet.message()?;
        handle(payload)?;
        mqtt::acknowledge(mqtt::PUBACK, id.context("a message arrived at QoS 0")?, &mut pubacks);
        if !connection.has_next() {
            connection.send(&pubacks).await?;
            pubacks.clear();
        }
    }
}
