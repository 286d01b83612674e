//! The connections that a step opens for a moment, with the operator's login.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use ciqadamq_tests::mqtt::Publish;
use ciqadamq_tests::{Client, Connect, Message, Outcome, Version};

use crate::link::SESSION_EXPIRY_SECS;
use crate::violations::Kind;
use crate::week::Week;
use crate::week::letters::{Address, Backend, Draft, LIST, Letter, TEXT_BYTES, TRACE};

/// The most letters that a job has in flight.
const BATCH: usize = 300;

/// The id of a letter, and the topic of one recipient.
pub type LetterCopy = (usize, String);

/// Connects to any node with a clean session.
pub fn connect(week: &mut Week, client_id: &str) -> Client {
    let connect = week.workers.operator.connect(Version::V5, client_id);
    connect_with(week, &connect)
}

pub fn connect_persistently(week: &mut Week, client_id: &str) -> Client {
    let connect = week.workers.operator.connect(Version::V5, client_id).persistent(SESSION_EXPIRY_SECS);
    connect_with(week, &connect)
}

pub fn connect_with(week: &mut Week, connect: &Connect) -> Client {
    week.site.node(week.random.pick(&week.site.nodes).id).connect_when_available(connect).0
}

/// The backend sends a letter of its own to each address, which is much faster than the chat. Returns the accepted ones.
pub fn send(week: &mut Week, addresses: &[Address]) -> Vec<Arc<Letter>> {
    let mut backend = connect(week, "reminders");
    let mut accepted = Vec::new();
    for batch in addresses.chunks(BATCH) {
        let began = Instant::now();
        let mut sent = Vec::new();
        for to in batch {
            let draft = Draft { to: to.clone(), bytes: TEXT_BYTES, via: Backend::Mqtt, own_list: None };
            let letter = week.ledger.write(draft, None, true);
            sent.push((backend.send_publish(&message_of(&letter)), letter));
        }
        for (packet_id, letter) in sent {
            match backend.finish_publish(1, packet_id) {
                Outcome::Acked(..0x80) => {
                    week.ledger.forwarded(&letter, began);
                    accepted.push(letter);
                }
                other => week.ledger.violations.add(Kind::Refused, format!("the backend's letter got {other:?}")),
            }
        }
    }
    backend.disconnect();
    accepted
}

/// A worker with a clean session reads a group, until it has had a message about each recipient of each letter.
pub fn collect(week: &mut Week, group: &str, letters: &[Arc<Letter>], copy_in: fn(&Message) -> Option<LetterCopy>) {
    let mut lacking = BTreeSet::new();
    for letter in letters {
        let to = &letter.draft.to;
        lacking.extend(to.userids().iter().map(|userid| (letter.id, to.topic_of(userid))));
    }
    let count = lacking.len();
    let mut worker = connect(week, "collector");
    worker.subscribe(&[&format!("$share/{group}")]);
    // The chatter can reach the group too, so silence is no sign of the end.
    let deadline = Instant::now() + week.ledger.violations.patience();
    while !lacking.is_empty() {
        let Ok(message) = worker.message_within(deadline.saturating_duration_since(Instant::now())) else {
            let text = format!("the group {group} lacks {} of {count} messages", lacking.len());
            week.ledger.violations.add(Kind::LostForBackend, text);
            break;
        };
        if let Some(copy) = copy_in(&message) {
            lacking.remove(&copy);
        }
    }
    worker.disconnect();
}

/// Reads a part of what users send, in a second group.
pub fn watch(week: &mut Week, watcher: &mut Client, group: &str) {
    watcher.subscribe(&[&format!("$share/{group}")]);
    week.phones.chat(20, TEXT_BYTES, &mut week.random);
    for _ in 0..10 {
        match watcher.message_within(week.ledger.violations.patience()) {
            Ok(message) => drop(week.ledger.identify("the watcher", &message.payload)),
            Err(event) => return week.ledger.violations.add(Kind::Stuck, format!("the watcher got {event:?}")),
        }
    }
}

fn message_of(letter: &Letter) -> Publish {
    let to = &letter.draft.to;
    let message = Publish::new(to.topic(), letter.payload(), 1).with_user_property(TRACE, &letter.id.to_string());
    match to.list() {
        Some(list) => message.with_user_property(LIST, &list),
        None => message,
    }
}
