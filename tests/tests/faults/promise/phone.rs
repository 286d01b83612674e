//! A device with a persistent session. It receives at QoS 2, and sends each letter at QoS 1 until that is acknowledged.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use ciqadamq_tests::mqtt::{Packet, Publish, Stream, kind};
use ciqadamq_tests::{Account, Connect, Message, Random, Version};

use super::ledger::Ledger;
use super::letter::Letter;
use crate::actor::{Actor, Ended, Login, Node, RETRY, Role};
use crate::link::{Link, SESSION_EXPIRY_SECS, unexpected};
use crate::violations::Kind;

const EPOCH: &str = "$session/epoch";

pub struct Phone {
    /// It counts as connected once the ledger has checked the epoch of that connection.
    pub actor: Actor,
    pub userid: String,
    outbox: Sender<Vec<u8>>,
}

struct App {
    connect: Connect,
    client_id: String,
    userid: String,
    topic: String,
    has_subscribed: bool,
    has_epoch: bool,
    /// The Packet Identifiers that await PUBREL. They outlive a connection (MQTT 5.0 §4.3.3).
    unreleased: BTreeSet<u16>,
    outbox: Receiver<Vec<u8>>,
    /// The letter that has left the outbox, and has no acknowledgement yet.
    letter: Option<Vec<u8>>,
    awaits_puback: bool,
    ledger: Arc<Ledger>,
}

impl Phone {
    pub fn start(
        account: &Account,
        name: &str,
        topic: String,
        version: Version,
        nodes: &[Node],
        ledger: &Arc<Ledger>,
        random: Random,
    ) -> Self {
        let client_id = format!("{}-{name}", account.userid);
        ledger.enrol(&client_id, &account.userid);
        let (outbox, letters) = mpsc::channel();
        let app = App {
            connect: account.connect(version, &client_id).persistent(SESSION_EXPIRY_SECS),
            client_id: client_id.clone(),
            userid: account.userid.clone(),
            topic,
            has_subscribed: false,
            has_epoch: false,
            unreleased: BTreeSet::new(),
            outbox: letters,
            letter: None,
            awaits_puback: false,
            ledger: ledger.clone(),
        };
        let login = Login { name: &client_id, username: &account.username, secret: &account.password };
        let actor = Actor::start(app, &login, nodes, ledger.clone(), random);
        actor.run();
        Self { actor, userid: account.userid.clone(), outbox }
    }

    pub fn send(&self, letter: &Letter) {
        self.outbox.send(letter.payload().into_bytes()).expect("the phone's thread has failed");
    }
}

impl Role for App {
    type Connection = Link;

    fn connect(&mut self, node: &Node, _: &str) -> Result<Link, Ended> {
        self.awaits_puback = false;
        self.has_epoch = false;
        let stream = Stream::open(&self.connect.link, node.mqtt);
        let (mut link, is_present) = Link::log_in(stream, &self.connect)?;
        if !self.has_subscribed {
            link.subscribe(&format!("chat/{}/#", self.userid), 2)?;
            link.subscribe(EPOCH, 0)?;
            self.has_subscribed = true;
        } else if !is_present {
            self.ledger.violations.add(Kind::SessionLost, format!("{} on node {}", self.client_id, node.id));
        }
        while !self.has_epoch {
            self.work(&mut link)?;
        }
        Ok(link)
    }

    fn work(&mut self, link: &mut Link) -> Result<(), Ended> {
        self.send_next(link);
        match link.poll()? {
            Some(Packet::Publish(message)) => self.receive(link, &message),
            Some(Packet::Ack { kind: kind::PUBREL, id, .. }) => {
                self.unreleased.remove(&id);
                link.continue_exchange(kind::PUBCOMP, id);
            }
            Some(Packet::Ack { kind: kind::PUBACK, code, .. }) => {
                self.awaits_puback = false;
                if code < 0x80 {
                    self.letter = None;
                } else {
                    thread::sleep(RETRY);
                }
            }
            Some(other) => return Err(unexpected(&other)),
            None => {}
        }
        Ok(())
    }

    fn leave(link: Link) {
        link.disconnect();
    }
}

impl App {
    fn send_next(&mut self, link: &mut Link) {
        self.letter = self.letter.take().or_else(|| self.outbox.try_recv().ok());
        if let Some(letter) = self.letter.as_ref().filter(|_| !self.awaits_puback) {
            link.send(&Publish::new(&self.topic, letter.clone(), 1));
            self.awaits_puback = true;
        }
    }

    fn receive(&mut self, link: &mut Link, message: &Message) {
        if message.topic == EPOCH {
            self.has_epoch = true;
            return self.ledger.received_epoch(&self.client_id, message.text());
        }
        let packet_id = message.packet_id.filter(|_| message.qos == 2).expect("a letter arrives at QoS 2");
        if self.unreleased.insert(packet_id) {
            self.ledger.received(&self.client_id, message);
        }
        link.continue_exchange(kind::PUBREC, packet_id);
    }
}
