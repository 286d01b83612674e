//! All clients as one state machine: the publishers, the two ends of a chat, and the devices.

use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};

use crate::network::{LINK_BYTES, Network};
use crate::packets::{self, KEEP_ALIVE_SECS, PINGREQ, Packet, SERVER_UNAVAILABLE};
use crate::site::{BACKEND, BYSTANDER, DEVICES_PER_USER, Site, private_topic, username};

/// The number of publishers. They are the clients with the lowest numbers.
pub const PUBLISHERS: usize = 40;
const CHAT_SENDER: usize = PUBLISHERS;
const CHAT_READER: usize = CHAT_SENDER + 1;
pub const FIRST_DEVICE: usize = CHAT_READER + 1;
/// Logins in progress. They fit into the node's queue of password hashes.
const LOGINS_AT_ONCE: usize = 768;
/// The pause between the arrival of a chat message and the sending of the next one.
const CHAT_PAUSE: Duration = Duration::from_millis(5);
/// The pause after each step, which lets the next one handle a batch.
const STEP_PAUSE: Duration = Duration::from_millis(1);

pub struct Clients {
    /// Clients that have logged in and subscribed.
    pub online: usize,
    pub counts: Counts,
    /// The node may close connections.
    pub is_draining: bool,
    network: Network,
    password: String,
    all: Vec<ClientState>,
    waiting_logins: Range<usize>,
    running_logins: usize,
    started: Instant,
    pings: usize,
    chat: Chat,
    published: usize,
}

/// The events of one phase.
#[derive(Default)]
pub struct Counts {
    pub retried_logins: usize,
    /// The PUBACKs of the publishers.
    pub acknowledged: usize,
    /// The messages that devices have received.
    pub deliveries: usize,
    pub longest_chat_wait: Duration,
}

#[derive(Clone, Default)]
struct ClientState {
    is_online: bool,
    has_session: bool,
    received: u32,
}

#[derive(Clone, Copy)]
enum Chat {
    DueAt(Instant),
    SentAt(Instant),
}

impl Clients {
    pub fn new(site: &Site, devices: usize) -> Self {
        Self {
            online: 0,
            counts: Counts::default(),
            is_draining: false,
            network: Network::new(&site.node, FIRST_DEVICE + devices),
            password: site.password.clone(),
            all: vec![ClientState::default(); FIRST_DEVICE + devices],
            waiting_logins: 0..0,
            running_logins: 0,
            started: Instant::now(),
            pings: 0,
            chat: Chat::DueAt(Instant::now()),
            published: 0,
        }
    }

    /// The memory of all clients while nothing is in transit.
    pub fn bytes(&self) -> usize {
        self.all.len() * (size_of::<ClientState>() + LINK_BYTES)
    }

    /// The next steps log these clients in.
    pub fn log_in(&mut self, clients: Range<usize>) {
        self.waiting_logins = clients;
    }

    /// Closes the connection of an online client without a DISCONNECT.
    pub fn close(&mut self, client: usize) {
        self.network.close(client);
        self.all[client].is_online = false;
        self.online -= 1;
    }

    pub fn publish(&mut self, client: usize, topic: &str, qos: u8) {
        self.network.send(client, &packets::publish(topic, qos, self.published));
        self.published += 1;
    }

    /// Checks how many messages each device has received since the last check.
    pub fn check_received(&mut self, expected: impl Fn(usize) -> usize) -> anyhow::Result<()> {
        for (device, client) in self.all[FIRST_DEVICE..].iter_mut().enumerate() {
            let received = std::mem::take(&mut client.received) as usize;
            ensure!(received == expected(device), "device {device} got {received} of {} messages", expected(device));
        }
        Ok(())
    }

    /// Sends the next chat message if it is due.
    pub fn chat(&mut self) {
        if matches!(self.chat, Chat::DueAt(due) if due <= Instant::now()) {
            self.chat = Chat::SentAt(Instant::now());
            self.publish(CHAT_SENDER, &private_topic(BYSTANDER), 1);
        }
    }

    pub fn is_chat_waiting(&self) -> bool {
        matches!(self.chat, Chat::SentAt(_))
    }

    /// Starts logins, sends the pings that are due, and handles what the node has written.
    pub fn step(&mut self) -> anyhow::Result<()> {
        while self.running_logins < LOGINS_AT_ONCE
            && let Some(client) = self.waiting_logins.next()
        {
            self.running_logins += 1;
            self.connect(client);
        }
        self.ping();
        sleep(STEP_PAUSE);
        let output = self.network.take_output();
        let mut rest: &[u8] = &output.bytes;
        for write in &output.writes {
            let bytes = rest.split_off(..write.len).context("a write is incomplete")?;
            if self.network.is_current(write) {
                self.receive(write.client, bytes).with_context(|| format!("client {}", write.client))?;
            }
        }
        Ok(())
    }

    fn connect(&self, client: usize) {
        self.network.open(client, packets::connect(&format!("client-{client}"), &user_of(client), &self.password));
    }

    /// The clients take turns, so that each sends one PINGREQ in its Keep Alive.
    fn ping(&mut self) {
        let rounds = self.started.elapsed().as_secs_f64() / f64::from(KEEP_ALIVE_SECS);
        while self.pings < (rounds * self.all.len() as f64) as usize {
            let client = self.pings % self.all.len();
            if self.all[client].is_online {
                self.network.send(client, &PINGREQ);
            }
            self.pings += 1;
        }
    }

    /// A write is never partial, so it holds whole packets.
    fn receive(&mut self, client: usize, mut bytes: &[u8]) -> anyhow::Result<()> {
        if bytes.is_empty() {
            ensure!(self.is_draining, "the node has closed the connection");
            self.close(client);
        }
        while !bytes.is_empty() {
            match packets::read(&mut bytes).context("unexpected packet")? {
                Packet::ConnAck { has_session, code: 0 } => self.on_accepted(client, has_session)?,
                Packet::ConnAck { code: SERVER_UNAVAILABLE, .. } => {
                    self.counts.retried_logins += 1;
                    self.network.close(client);
                    self.connect(client);
                }
                Packet::SubAck { is_granted: true } => self.on_ready(client),
                Packet::Publish { puback } => self.on_message(client, puback),
                Packet::PubAck => self.counts.acknowledged += usize::from(client < PUBLISHERS),
                Packet::PingResp => {}
                refusal => bail!("refused: {refusal:?}"),
            }
        }
        Ok(())
    }

    fn on_accepted(&mut self, client: usize, has_session: bool) -> anyhow::Result<()> {
        let is_returning = self.all[client].has_session;
        ensure!(has_session || !is_returning, "the session is lost");
        if is_returning || client <= CHAT_SENDER {
            self.on_ready(client);
            return Ok(());
        }
        let private = private_topic(&user_of(client));
        let filters: &[&str] = if client == CHAT_READER { &[&private] } else { &[&private, "fanout/#"] };
        self.network.send(client, &packets::subscribe(filters));
        Ok(())
    }

    fn on_ready(&mut self, client: usize) {
        self.all[client].is_online = true;
        self.all[client].has_session = true;
        self.running_logins -= 1;
        self.online += 1;
    }

    fn on_message(&mut self, client: usize, puback: Option<[u8; 4]>) {
        if let Some(puback) = puback {
            self.network.send(client, &puback);
        }
        if client != CHAT_READER {
            self.all[client].received += 1;
            self.counts.deliveries += 1;
        } else if let Chat::SentAt(sent) = self.chat {
            self.counts.longest_chat_wait = self.counts.longest_chat_wait.max(sent.elapsed());
            self.chat = Chat::DueAt(Instant::now() + CHAT_PAUSE);
        }
    }
}

fn user_of(client: usize) -> String {
    match client {
        ..=CHAT_SENDER => BACKEND.into(),
        CHAT_READER => BYSTANDER.into(),
        _ => username((client - FIRST_DEVICE) / DEVICES_PER_USER),
    }
}
