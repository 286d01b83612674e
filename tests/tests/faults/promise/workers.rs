//! MQTT workers that keep their side of the promise, and crash or hang at a chosen point of their work.
//!
//! A crash closes the socket and forgets all exchanges. The worker then connects to any node.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use ciqadamq_tests::mqtt::{Packet, Stream, kind};
use ciqadamq_tests::{Account, Connect, Random, Version};

use super::forward::Forwarder;
use super::ledger::Ledger;
use super::letter::{Flaw, Letter};
use super::queue::FILTER;
use crate::actor::{Actor, Ended, Login, Mode, Node, Role};
use crate::link::{Link, SESSION_EXPIRY_SECS, unexpected};

const WORKERS: usize = 3;

/// How the workers read the letters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reading {
    /// Clean sessions share a declared group.
    Declared,
    /// One worker has a persistent session.
    Session,
    /// Clean sessions share a group that nobody has declared.
    Group,
}

/// How far a worker has got with a letter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Point {
    Received,
    /// It has sent PUBLISH.
    Published,
    /// It has got PUBREC.
    Recorded,
    /// It has got PUBCOMP, or the response over HTTP.
    Confirmed,
    Acknowledged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mishap {
    Crash,
    /// The worker wakes up when the broker has disconnected it, and still publishes its letter over HTTP.
    Hang,
}

pub struct Workers {
    pub reading: Reading,
    /// Oldest first.
    actors: VecDeque<Actor>,
    started: usize,
    account: Account,
    nodes: Vec<Node>,
    shared: Arc<Shared>,
    random: Random,
}

struct Shared {
    forwarder: Forwarder,
    /// Each happens to the next worker that reaches its point.
    mishaps: Mutex<Vec<(Point, Mishap)>>,
    ledger: Arc<Ledger>,
}

struct Worker {
    connect: Connect,
    username: String,
    reading: Reading,
    shared: Arc<Shared>,
    random: Random,
}

struct Connection {
    link: Link,
    /// The API of the same node.
    api: SocketAddr,
}

impl Point {
    pub const ALL: [Self; 5] = [Self::Received, Self::Published, Self::Recorded, Self::Confirmed, Self::Acknowledged];
}

impl Reading {
    /// The topic of a user's letters. Without a declaration, it is the one that the ACL allows by default.
    pub fn topic_of(self, userid: &str) -> String {
        if self == Self::Declared { format!("chatsync/{userid}") } else { "chatsync".into() }
    }

    /// The name under which `status` lists the queue.
    pub fn queue_name(self) -> &'static str {
        self.filter().strip_prefix("$share/").unwrap_or("worker-1")
    }

    fn filter(self) -> &'static str {
        match self {
            Self::Declared => FILTER,
            Self::Session => "chatsync",
            Self::Group => "$share/routers/chatsync",
        }
    }
}

impl Workers {
    pub fn start(
        reading: Reading,
        account: Account,
        forwarder: Forwarder,
        nodes: Vec<Node>,
        ledger: &Arc<Ledger>,
        random: Random,
    ) -> Self {
        let shared = Arc::new(Shared { forwarder, mishaps: Mutex::default(), ledger: ledger.clone() });
        let mut workers = Self { reading, actors: VecDeque::new(), started: 0, account, nodes, shared, random };
        let count = if reading == Reading::Session { 1 } else { WORKERS };
        (0..count).for_each(|_| workers.add());
        workers
    }

    pub fn add(&mut self) {
        self.started += 1;
        let name = format!("worker-{}", self.started);
        let connect = self.account.connect(Version::V5, &name);
        let worker = Worker {
            connect: if self.reading == Reading::Session { connect.persistent(SESSION_EXPIRY_SECS) } else { connect },
            username: self.account.username.clone(),
            reading: self.reading,
            shared: self.shared.clone(),
            random: self.random.fork(),
        };
        let login = Login { name: &name, username: &self.account.username, secret: &self.account.password };
        let actor = Actor::start(worker, &login, &self.nodes, self.shared.ledger.clone(), self.random.fork());
        actor.run();
        self.actors.push_back(actor);
    }

    /// The worker finishes its current letter, and leaves the others that it holds.
    pub fn remove_oldest(&mut self) {
        self.actors.pop_front();
    }

    pub fn order(&self, mode: Mode) {
        self.actors.iter().for_each(|actor| actor.order(mode));
    }

    pub fn username(&self) -> &str {
        &self.account.username
    }

    pub fn set_password(&mut self, password: &str) {
        self.account.password = password.into();
        self.actors.iter().for_each(|actor| actor.set_secret(password));
    }

    pub fn have_obeyed(&self) -> bool {
        self.actors.iter().all(Actor::has_obeyed)
    }

    pub fn plan(&self, point: Point, mishap: Mishap) {
        self.shared.mishaps.lock().unwrap().push((point, mishap));
    }

    /// The mishaps that have not happened yet.
    pub fn planned(&self) -> Vec<(Point, Mishap)> {
        self.shared.mishaps.lock().unwrap().clone()
    }
}

impl Role for Worker {
    type Connection = Connection;

    fn connect(&mut self, node: &Node, password: &str) -> Result<Connection, Ended> {
        let connect = self.connect.clone().login(&self.username, password);
        let (mut link, _) = Link::log_in(Stream::open(&connect.link, node.mqtt), &connect)?;
        link.subscribe(self.reading.filter(), 1)?;
        Ok(Connection { link, api: node.api })
    }

    fn work(&mut self, connection: &mut Connection) -> Result<(), Ended> {
        let Some(message) = connection.link.message()? else { return Ok(()) };
        let letter = Letter::parse(&message.text()).expect("the queue has only letters");
        let is_confirmed = match letter.flaw {
            Some(Flaw::Crashing) => return Err(Ended::Judged),
            Some(Flaw::Hanging) => return Err(hang(&mut connection.link)),
            Some(Flaw::Refused) => false,
            None => self.forward(connection, &letter)?,
        };
        if !is_confirmed && self.reading != Reading::Declared {
            // A failure code would discard the letter, so the worker returns it by disconnecting.
            return Err(Ended::Judged);
        }
        if !is_confirmed {
            connection.link.refuse(&message);
            return Ok(());
        }
        self.pass(Point::Confirmed, connection, &letter)?;
        connection.link.acknowledge(&message);
        self.pass(Point::Acknowledged, connection, &letter)
    }

    fn leave(connection: Connection) {
        connection.link.disconnect();
    }
}

impl Worker {
    /// Returns whether the broker has confirmed the message. Each attempt chooses its protocol anew.
    fn forward(&mut self, connection: &mut Connection, letter: &Letter) -> Result<bool, Ended> {
        self.pass(Point::Received, connection, letter)?;
        if self.random.below(3) == 0 {
            return Ok(self.shared.forwarder.post(connection.api, letter, &self.shared.ledger.violations));
        }
        connection.link.send(&self.shared.forwarder.message(letter));
        self.pass(Point::Published, connection, letter)?;
        let packet_id = match connection.link.response()? {
            Packet::Ack { kind: kind::PUBREC, code: 0x80.., .. } => return Ok(false),
            Packet::Ack { kind: kind::PUBREC, id, .. } => id,
            other => return Err(unexpected(&other)),
        };
        self.pass(Point::Recorded, connection, letter)?;
        connection.link.continue_exchange(kind::PUBREL, packet_id);
        match connection.link.response()? {
            Packet::Ack { kind: kind::PUBCOMP, .. } => Ok(true),
            other => Err(unexpected(&other)),
        }
    }

    /// Has the mishap that is planned for this point, if there is one.
    fn pass(&self, point: Point, connection: &mut Connection, letter: &Letter) -> Result<(), Ended> {
        let Shared { forwarder, mishaps, ledger } = &*self.shared;
        let planned = mishaps.lock().unwrap().extract_if(.., |(at, _)| *at == point).next();
        let Some((_, mishap)) = planned else { return Ok(()) };
        ledger.violations.say(&format!("  {mishap:?} at {point:?} of `{letter}`"));
        if mishap == Mishap::Crash {
            return Err(Ended::Judged);
        }
        let ended = hang(&mut connection.link);
        forwarder.post(connection.api, letter, &ledger.violations);
        Err(ended)
    }
}

/// Keeps the connection alive and handles nothing, until the broker ends it.
fn hang(link: &mut Link) -> Ended {
    loop {
        if let Err(ended) = link.poll() {
            return ended;
        }
    }
}
