//! The handshake.

use std::net::SocketAddr;

use super::{Client, Fields, Reply, Value, method, table};
use crate::Account;

/// The values that a client sends in the handshake.
#[derive(Debug, Clone)]
pub struct Login {
    /// The user name.
    pub username: String,
    /// The password.
    pub password: String,
    /// The virtual host.
    pub vhost: String,
    /// 0 turns heartbeats off.
    pub heartbeat_secs: u16,
    /// The largest frame in either direction, in bytes.
    pub frame_max: u32,
}

/// What the broker offers in `connection.tune`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[allow(missing_docs, reason = "the names are those of the standard")]
pub struct Tuning {
    pub channel_max: u16,
    pub frame_max: u32,
    pub heartbeat_secs: u16,
}

impl Login {
    /// A login to the virtual host `/`, without heartbeats.
    pub fn new(username: &str, password: &str) -> Self {
        Self {
            username: username.into(),
            password: password.into(),
            vhost: "/".into(),
            heartbeat_secs: 0,
            frame_max: 131_072,
        }
    }

    /// Connects, logs in and opens channel 1.
    #[track_caller]
    pub fn connect(&self, addr: SocketAddr) -> Reply<Client> {
        let mut client = Client::open(addr);
        client.log_in(self)?;
        Ok(client)
    }
}

impl From<&Account> for Login {
    fn from(account: &Account) -> Self {
        Self::new(&account.username, &account.password)
    }
}

impl Client {
    /// Sends the protocol header and waits for `connection.start`.
    #[track_caller]
    pub fn greet(&mut self) -> Reply<()> {
        self.send(b"AMQP\0\0\x09\x01");
        self.wait_for(&[method::CONNECTION_START]).map(drop)
    }

    /// Logs in with PLAIN and opens channel 1.
    #[track_caller]
    pub fn log_in(&mut self, login: &Login) -> Reply<Tuning> {
        self.greet()?;
        let capabilities =
            ["authentication_failure_close", "basic.nack", "connection.blocked", "consumer_cancel_notify"];
        let capabilities = table(capabilities.map(|name| (name, Value::Bool(true))));
        let response = format!("\0{}\0{}", login.username, login.password);
        let start_ok = Fields::new().table(&table([("capabilities", Value::Table(capabilities))]));
        let start_ok = start_ok.short_text("PLAIN").long_bytes(response.as_bytes()).short_text("en_US");
        self.cast(method::CONNECTION_START_OK, &start_ok);

        let mut tune = self.wait_for(&[method::CONNECTION_TUNE])?.arguments;
        let offer = Tuning { channel_max: tune.short(), frame_max: tune.long(), heartbeat_secs: tune.short() };
        let tune_ok = Fields::new().short(offer.channel_max).long(login.frame_max).short(login.heartbeat_secs);
        self.cast(method::CONNECTION_TUNE_OK, &tune_ok);
        self.frame_max = login.frame_max as usize;

        self.call(method::CONNECTION_OPEN, &Fields::new().short_text(&login.vhost).short_text("").bits(&[false]))?;
        self.open_channel()?;
        Ok(offer)
    }
}
