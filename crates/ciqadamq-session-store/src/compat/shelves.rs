//! A store as the [`Outbox`] for nodes that are down.
//!
//! A *shelf* is a session whose Client Identifier no client can have, and its queue holds the messages. They are
//! therefore committed, expired and limited like all others. Each node has a row of shelves, and one more session for its
//! subscriptions.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{Filed, LeftOver, Letter, NodeId, Outbox, Remembered};
use parking_lot::Mutex;
use tracing::warn;

use crate::clock::now;
use crate::store::Commit;
use crate::{Owed, PACKET_IDS, Recipient, Refusal, SessionNo, SessionRecord, Store};

/// The prefix of the Client Identifiers of shelves.
const NAME: &str = "\0outbox/";
/// The prefix of the sessions that hold a node's subscriptions.
const AWAY: &str = "\0away/";
/// The limits of one shelf.
const MESSAGES_MAX: u64 = PACKET_IDS;
const BYTES_MAX: u64 = 32 << 20;
/// The limit of one row, about 256 MiB or 390,000 messages. Beyond it the oldest shelf is dropped.
const SHELVES_MAX: usize = 8;

/// The store's messages for other nodes.
#[deprecated(note = "the session log replaces this store; see ciqadamq-connection")]
pub struct Shelves {
    store: Arc<Store>,
    /// The longest time that a message is kept.
    longest: Duration,
    rows: Mutex<BTreeMap<NodeId, VecDeque<Shelf>>>,
    /// The sessions that hold each node's subscriptions.
    away: Mutex<BTreeMap<NodeId, SessionNo>>,
}

struct Shelf {
    no: SessionNo,
    /// The process that numbered the messages.
    boot: u64,
    /// All that were ever added.
    messages: u64,
    bytes: u64,
}

impl Shelf {
    fn has_room(&self, more: u64) -> bool {
        self.messages < MESSAGES_MAX && (self.messages == 0 || self.bytes + more <= BYTES_MAX)
    }
}

impl Shelves {
    /// Reads the shelves of an open store. Messages are kept for `longest` at most.
    pub fn new(store: Arc<Store>, longest: Duration) -> Self {
        let mut rows = BTreeMap::<_, VecDeque<Shelf>>::new();
        for (no, client_id) in store.sessions_named(NAME) {
            let Some((to, boot)) = owner(&client_id) else { continue };
            match store.owed(no) as u64 {
                0 => store.end(no),
                // An earlier process filled it, so it counts as full.
                messages => rows.entry(to).or_default().push_back(Shelf { no, boot, messages, bytes: BYTES_MAX }),
            }
        }
        let away = store.sessions_named(AWAY).into_iter();
        let away = away.filter_map(|(no, client_id)| Some((client_id.strip_prefix(AWAY)?.parse().ok()?, no)));
        let away = Mutex::new(away.collect());
        Self { store, longest, rows: Mutex::new(rows), away }
    }

    /// Puts a message on the last shelf of its row.
    fn put(&self, letter: &Letter<'_>) -> Result<(Filed, Commit), Refusal> {
        let longest = now().saturating_add(self.longest.as_millis().min(i64::MAX as u128) as i64);
        let expires_at = letter.expires_at.map_or(longest, |at| at.min(longest));
        let len = letter.bytes.len() as u64;
        let mut rows = self.rows.lock();
        let row = rows.entry(letter.to).or_default();
        if row.back().is_none_or(|shelf| shelf.boot != letter.boot || !shelf.has_room(len)) {
            let client_id = format!("{NAME}{}/{}/{}", letter.to, letter.boot, letter.number);
            let record = SessionRecord { client_id, created_at: now(), ..SessionRecord::default() };
            row.push_back(Shelf { no: self.store.begin(record), boot: letter.boot, messages: 0, bytes: 0 });
            if row.len() > SHELVES_MAX
                && let Some(oldest) = row.pop_front()
            {
                let messages = self.store.owed(oldest.no);
                self.store.end(oldest.no);
                warn!(node = letter.to, messages, "outbox is full; its oldest messages are dropped");
            }
        }
        let Some(shelf) = row.back_mut() else { unreachable!("there is one now") };
        let recipient =
            Recipient { session: shelf.no, qos: 1, retain: false, subscription_ids: Some(halves(letter.number)) };
        let (message, commit) = self.store.publish(letter.bytes, expires_at, &[recipient], None)?;
        shelf.messages += 1;
        shelf.bytes += len;
        Ok((Filed { shelf: shelf.no, message }, commit))
    }
}

/// A message's number is stored as two Subscription Identifiers.
fn halves(number: u64) -> Box<[u32]> {
    Box::new([(number >> 32) as u32, number as u32])
}

fn number(owed: &Owed) -> u64 {
    match owed.subscription_ids.as_deref() {
        Some([high, low]) => u64::from(*high) << 32 | u64::from(*low),
        _ => 0,
    }
}

/// A shelf's receiving node, and the process that filled it.
fn owner(client_id: &str) -> Option<(NodeId, u64)> {
    let mut parts = client_id.strip_prefix(NAME)?.split('/').map(|part| part.parse().ok());
    Some((parts.next()??, parts.next()??))
}

#[async_trait]
impl Outbox for Shelves {
    async fn file(&self, letter: Letter<'_>) -> Result<Filed, String> {
        let (filed, commit) = self.put(&letter).map_err(|refusal| refusal.to_string())?;
        commit.done().await.map_err(|refusal| refusal.to_string())?;
        Ok(filed)
    }

    fn read(&self, filed: Filed) -> Option<Vec<u8>> {
        self.store.message(filed.message)
    }

    fn arrived(&self, filed: &[Filed]) {
        let mut shelves = HashSet::new();
        for Filed { shelf, message } in filed {
            self.store.drop_queued(*shelf, *message as u32);
            shelves.insert(*shelf);
        }
        let mut rows = self.rows.lock();
        shelves.retain(|shelf| self.store.owed(*shelf) == 0);
        if shelves.is_empty() {
            return;
        }
        for row in rows.values_mut() {
            row.retain(|shelf| !shelves.contains(&shelf.no));
        }
        shelves.into_iter().for_each(|shelf| self.store.end(shelf));
    }

    fn shelves(&self, to: NodeId) -> Vec<u64> {
        let mut rows = self.rows.lock();
        let Some(row) = rows.get_mut(&to) else { return Vec::new() };
        row.retain(|shelf| {
            let is_in_use = self.store.owed(shelf.no) > 0;
            if !is_in_use {
                self.store.end(shelf.no);
            }
            is_in_use
        });
        row.iter().map(|shelf| shelf.no).collect()
    }

    fn remember(&self, node: NodeId, subscriptions: Remembered) {
        let mut away = self.away.lock();
        let client_id = format!("{AWAY}{node}");
        // This ends the node's previous session.
        let no = self.store.begin(SessionRecord { client_id, created_at: now(), ..SessionRecord::default() });
        away.insert(node, no);
        for (name, options) in subscriptions {
            // `remember` does not promise durability.
            drop(self.store.subscribe(no, &name, &options));
        }
    }

    fn remembered(&self) -> Vec<(NodeId, Remembered)> {
        let away = self.away.lock();
        let subscriptions = |no| self.store.session(no).map(|session| session.subscriptions).unwrap_or_default();
        away.iter().map(|(node, no)| (*node, subscriptions(*no).into_iter().collect())).collect()
    }

    fn forget(&self, node: NodeId) {
        if let Some(no) = self.away.lock().remove(&node) {
            self.store.end(no);
        }
    }

    fn left_over(&self, to: NodeId, boot: u64) -> Vec<LeftOver> {
        let mut by_boot = BTreeMap::<u64, Vec<(u64, Filed)>>::new();
        for shelf in self.rows.lock().get(&to).into_iter().flatten().filter(|shelf| shelf.boot != boot) {
            let queue = self.store.session(shelf.no).map(|session| session.queue).unwrap_or_default();
            let messages = queue.iter().map(|owed| (number(owed), Filed { shelf: shelf.no, message: owed.message }));
            by_boot.entry(shelf.boot).or_default().extend(messages);
        }
        // Concurrent publishers stored them out of order.
        let sorted = |mut messages: Vec<(u64, Filed)>| {
            messages.sort_unstable_by_key(|(number, _)| *number);
            messages
        };
        by_boot.into_iter().map(|(boot, messages)| LeftOver { boot, messages: sorted(messages) }).collect()
    }
}

#[cfg(test)]
mod tests;
