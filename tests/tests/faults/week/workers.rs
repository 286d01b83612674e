//! The backend. The workers of all three protocols get every letter, and each letter names the one that forwards it.
//!
//! A worker forwards all properties or headers that it gets, as a tracing library does. It acknowledges a letter after
//! the broker has taken the forwarded one.

mod amqp;
mod events;
mod kafka;
mod mqtt;

use std::sync::Arc;
use std::time::Instant;

use ciqadamq_tests::{Account, Random};

pub use self::amqp::{QUEUE, QUEUE_LENGTH};
pub use self::events::EVENTS_GROUP;
pub use self::mqtt::GROUP;
use super::ledger::Ledger;
use super::letters::{Backend, LIST, Letter};
use super::site::Site;
use crate::actor::{Actor, Ended, Login};
use crate::violations::Kind;

pub struct Workers {
    /// The members of the shared group, which have one login. The second has a clean session.
    pub mqtt: [Actor; 2],
    pub amqp: Actor,
    pub kafka: Actor,
    /// The reader of the dropped events.
    pub events: Actor,
    /// A superuser for the steps' own connections.
    pub operator: Account,
}

impl Workers {
    /// Creates the logins. No worker connects yet.
    pub fn enrol(site: &Site, ledger: &Arc<Ledger>, random: &mut Random) -> Self {
        let node = site.any_node();
        let account = node.superuser("router");
        let mqtt = [("router-1", true), ("router-2", false)].map(|(name, is_persistent)| {
            let username = account.username.clone();
            let role = mqtt::Worker { username, client_id: name, is_persistent, ledger: ledger.clone() };
            Actor::start(role, &login(name, &account), &site.nodes, ledger.clone(), random.fork())
        });

        let account = node.superuser("amqp-worker");
        let role = amqp::Worker::new(&account.username, ledger.clone());
        let amqp = Actor::start(role, &login("amqp-worker", &account), &site.nodes, ledger.clone(), random.fork());

        let role = kafka::Worker::new(site, ledger.clone());
        let token = Login { name: "kafka-worker", username: "", secret: &node.rest.token };
        let kafka = Actor::start(role, &token, &site.nodes, ledger.clone(), random.fork());

        let account = node.superuser("notices");
        let role = events::Worker { username: account.username.clone(), ledger: ledger.clone() };
        let events =
            Actor::start(role, &login(events::CLIENT_ID, &account), &site.nodes, ledger.clone(), random.fork());
        Self { mqtt, amqp, kafka, events, operator: node.superuser("operator") }
    }

    pub fn actors(&self) -> impl Iterator<Item = &Actor> {
        self.mqtt.iter().chain([&self.amqp, &self.kafka, &self.events])
    }
}

/// The broker's response to a forwarded letter.
enum Forwarded {
    Taken,
    /// The refusal is about the message itself. The text says what the worker saw.
    Refused(String),
}

/// Handles a payload from a backend's queue. The worker acknowledges it if this succeeds.
fn handle(
    backend: Backend,
    payload: &[u8],
    ledger: &Ledger,
    forward: impl FnOnce(&Letter) -> Result<Forwarded, Ended>,
) -> Result<(), Ended> {
    let Some(letter) = ledger.identify(&format!("the {backend:?} worker"), payload) else { return Ok(()) };
    if letter.draft.via == backend {
        let began = Instant::now();
        match forward(&letter)? {
            Forwarded::Taken => ledger.forwarded(&letter, began),
            // A real worker would fail at this letter for ever. This one skips it, so that the week can go on.
            Forwarded::Refused(text) => {
                let hint =
                    if letter.draft.own_list.is_some() { format!(", whose sender set {LIST}") } else { String::new() };
                let text = format!("the {backend:?} worker cannot forward letter {}{hint}: {text}", letter.id);
                ledger.violations.add(Kind::ForwardRefused, text);
            }
        }
    }
    ledger.handled(&letter, backend);
    Ok(())
}

fn login<'a>(name: &'a str, account: &'a Account) -> Login<'a> {
    Login { name, username: &account.username, secret: &account.password }
}
