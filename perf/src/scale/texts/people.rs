//! The users, their devices, and who writes to whom.

use std::ops::Range;
use std::rc::Rc;

use anyhow::{Context as _, bail};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::ledger::{Channel, Ledger, Step};
use super::stage::Tasks;
use crate::mqtt::{self, Connection};
use crate::scale::backend::PAYLOAD_BYTES;
use crate::scale::device::Device;
use crate::scale::site::{Site, uuid};

/// The devices of each user. All of an online user's devices are connected.
pub const DEVICES: usize = 2;
/// So many users in a row have [`ONLINE_IN_CYCLE`] who are online.
const CYCLE: usize = 5;
const ONLINE_IN_CYCLE: usize = 2;
const LOGINS_AT_ONCE: usize = 32;
/// A prime step through the senders, so that successive texts go to different rooms.
const SENDER_STEP: usize = 173;

/// The recipients of a text.
#[derive(Debug, Clone)]
pub enum Recipients {
    Person(usize),
    /// The sender is one of these users.
    Room(Range<usize>),
}

/// All users, by their numbers from 0.
pub struct People {
    count: usize,
    ledger: Rc<Ledger>,
    /// Takes the packets for the first device of each online user. The rows limit the texts that can wait here.
    outboxes: Vec<UnboundedSender<Vec<u8>>>,
}

impl People {
    /// Gives every device a persistent session. Those of the online users stay connected, in `tasks`.
    pub async fn gather(site: &Site, count: usize, ledger: &Rc<Ledger>, tasks: &mut Tasks) -> anyhow::Result<Self> {
        let logins = stream::iter(0..count).map(|user| log_in(site, user)).buffered(LOGINS_AT_ONCE);
        let connected: Vec<Vec<Connection>> = logins.try_collect().await?;
        let mut outboxes = Vec::new();
        for (user, connections) in connected.into_iter().enumerate() {
            for (device, connection) in connections.into_iter().enumerate() {
                let (outbox, packets) = unbounded_channel();
                if device == 0 {
                    outboxes.push(outbox);
                }
                tasks.spawn_local(serve(connection, user * DEVICES + device, packets, ledger.clone()));
            }
        }
        Ok(Self { count, ledger: ledger.clone(), outboxes })
    }

    /// The presence events that the logins have caused: one for each user who has come, and one for each who has left.
    pub fn presence_events(&self) -> usize {
        2 * self.count - self.outboxes.len()
    }

    /// The online users take turns.
    pub fn sender(&self, turn: usize) -> usize {
        let place = turn * SENDER_STEP % self.outboxes.len();
        place / ONLINE_IN_CYCLE * CYCLE + place % ONLINE_IN_CYCLE
    }

    /// Another user than the sender. Of any five turns in a row, two get an online user.
    pub fn contact(&self, sender: usize, turn: usize) -> usize {
        let in_whole_cycles = self.count / CYCLE * CYCLE;
        let contact = turn % in_whole_cycles;
        if contact == sender { (contact + CYCLE) % in_whole_cycles } else { contact }
    }

    /// The room of this size in which the sender is.
    pub fn room(&self, sender: usize, members: usize) -> Range<usize> {
        let first = (sender / members * members).min(self.count - members);
        first..first + members
    }

    /// Enters a text in the ledger, and lets the online sender's first device publish it.
    pub fn send(&self, sender: usize, recipients: &Recipients) -> anyhow::Result<()> {
        let number = self.ledger.open(sender, recipients);
        // It has the length of a UUID.
        let id = format!("{number:036}");
        let mut body = json!({"id": id, "text": "x".repeat(PAYLOAD_BYTES)});
        match recipients {
            Recipients::Person(user) => body["to"] = uuid(*user).into(),
            Recipients::Room(members) => body["room"] = json!([members.start, members.end]),
        }
        let packet_id = (number % usize::from(u16::MAX)) as u16 + 1;
        let mut packet = Vec::new();
        mqtt::publish(&format!("chatsync/{}", uuid(sender)), 1, packet_id, body.to_string().as_bytes(), &mut packet);
        let outbox = &self.outboxes[sender / CYCLE * ONLINE_IN_CYCLE + sender % CYCLE];
        outbox.send(packet).context("a sender has lost its connection")
    }
}

pub fn is_online(user: usize) -> bool {
    user % CYCLE < ONLINE_IN_CYCLE
}

/// The reverse of [`uuid`].
pub fn user_of(userid: &str) -> anyhow::Result<usize> {
    let number = userid.rsplit_once('-').and_then(|(_, digits)| usize::from_str_radix(digits, 16).ok());
    number.with_context(|| format!("nobody has the userid `{userid}`"))
}

/// Returns the connections that stay open.
async fn log_in(site: &Site, user: usize) -> anyhow::Result<Vec<Connection>> {
    let mut devices = Vec::new();
    for number in user * DEVICES..(user + 1) * DEVICES {
        let filters = ["chat", "presence"].map(|level| format!("{level}/{}/#", uuid(user))).into();
        let device = Device { login: site.login(user), filters, ..Device::returning(site, number) };
        devices.push(device.connect(site.addr(0)).await?);
    }
    if is_online(user) {
        return Ok(devices.into_iter().map(|device| device.connection).collect());
    }
    for device in devices {
        device.leave().await?;
    }
    Ok(Vec::new())
}

/// Sends the device's texts, and acknowledges what it gets. It ends only with an error.
async fn serve(
    mut connection: Connection,
    device: usize,
    mut packets: UnboundedReceiver<Vec<u8>>,
    ledger: Rc<Ledger>,
) -> anyhow::Result<()> {
    let mut unsent = Vec::new();
    loop {
        tokio::select! {
            Some(packet) = packets.recv() => unsent.extend(packet),
            packet = connection.next() => {
                receive(&packet.context("a device has lost its connection")?, device, &ledger, &mut unsent)?;
            }
        }
        if !connection.has_next() && !unsent.is_empty() {
            connection.send(&unsent).await?;
            unsent.clear();
        }
    }
}

fn receive(packet: &mqtt::Packet<'_>, device: usize, ledger: &Ledger, unsent: &mut Vec<u8>) -> anyhow::Result<()> {
    match packet.kind() {
        mqtt::PUBLISH => {}
        mqtt::PUBACK => return Ok(()),
        kind => bail!("a device got a packet of type {kind}"),
    }
    let (packet_id, payload) = packet.message()?;
    // Parsing the JSON on hundreds of devices would take the broker's CPU time.
    let id = str::from_utf8(payload)?.split_once(r#""id":""#).and_then(|(_, rest)| rest.split_once('"'));
    let number = id.context("a message has no id")?.0.parse()?;
    ledger.take(number, Step::Arrival { device, channel: Channel::of(packet.topic()?)? })?;
    mqtt::acknowledge(mqtt::PUBACK, packet_id.context("a message arrived at QoS 0")?, unsent);
    Ok(())
}
