//! The store's public interface. Changes do not wait for the disk; a caller that needs durability awaits a [`Commit`].

use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::base::Base;
use crate::command::Command;
use crate::core::Core;
use crate::journal::{Journal, Segments};
use crate::records::{
    Inbound, MessageId, Millis, Owed, PACKET_IDS, Reached, Seq, SessionNo, SessionRecord, SessionState, Stage,
};
use crate::state::{Key, Place};
use crate::{OpenError, Refusal, StoreConfig, open, writer};

/// A session that is to get a message.
#[derive(Debug, Clone)]
pub struct Recipient {
    /// The receiving session.
    pub session: SessionNo,
    /// The QoS of the delivery, 1 or 2.
    pub qos: u8,
    /// The RETAIN flag of the delivery.
    pub retain: bool,
    /// Subscription Identifiers
    pub subscription_ids: Option<Box<[u32]>>,
}

/// A change on its way to the disk.
#[must_use = "what is not waited for is not promised"]
pub struct Commit(pub(crate) Option<oneshot::Receiver<Result<(), Refusal>>>);

impl Commit {
    fn refused(refusal: Refusal) -> Self {
        let (tx, rx) = oneshot::channel();
        // This cannot fail, because `rx` is still alive.
        let _ = tx.send(Err(refusal));
        Self(Some(rx))
    }

    /// Waits until the change is as durable as [`StoreConfig::durability`] promises.
    pub async fn done(self) -> Result<(), Refusal> {
        match self.0 {
            None => Ok(()),
            Some(answer) => answer.await.unwrap_or(Err(Refusal::Closed)),
        }
    }

    /// Like [`done`](Self::done), but blocks the thread.
    pub fn wait(self) -> Result<(), Refusal> {
        match self.0 {
            None => Ok(()),
            Some(answer) => answer.blocking_recv().unwrap_or(Err(Refusal::Closed)),
        }
    }
}

/// Facts for metrics and health.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Status {
    /// Stored sessions.
    pub sessions: u64,
    /// Stored messages. Each counts once, however many queues hold it.
    pub messages: u64,
    /// Entries in all queues.
    pub owed: u64,
    /// Retained Messages
    pub retained: u64,
    /// Bytes of messages and Retained Messages.
    pub bytes: u64,
    /// Bytes on disk.
    pub disk_bytes: u64,
    /// Why the disk cannot take messages now.
    pub fault: Option<Refusal>,
    /// Commits since the store was opened.
    pub commits: u64,
    /// Messages in those commits.
    pub stored: u64,
    /// Messages that were refused.
    pub refused: u64,
    /// Deliveries that were not stored, because the session's queue used up all Packet Identifiers.
    pub unkept: u64,
    /// Queued messages that expired.
    pub expired: u64,
    /// Checkpoints since the store was opened.
    pub checkpoints: u64,
}

#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) commits: AtomicU64,
    pub(crate) stored: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) unkept: AtomicU64,
    pub(crate) expired: AtomicU64,
    pub(crate) checkpoints: AtomicU64,
}

pub(crate) fn count(counter: &AtomicU64, n: u64) {
    counter.fetch_add(n, Ordering::Relaxed);
}

pub(crate) struct Inner {
    pub(crate) config: StoreConfig,
    pub(crate) core: Mutex<Core>,
    /// Wakes the writer for a frame or for closing.
    pub(crate) wake: Condvar,
    /// `None` under [`crate::Durability::Memory`]
    pub(crate) disk: Option<Disk>,
    /// Set while there is a fault or the disk is short of space.
    pub(crate) faulted: AtomicBool,
    pub(crate) checkpoint_wanted: AtomicBool,
    /// Wakes the checkpoint thread for a checkpoint or for closing.
    pub(crate) fold: Condvar,
    /// Held during a checkpoint.
    pub(crate) folding: Mutex<()>,
    pub(crate) tally: Tally,
}

pub(crate) struct Disk {
    pub(crate) store: u64,
    pub(crate) segments: Segments,
    pub(crate) journal: Mutex<Journal>,
    pub(crate) base: Mutex<Arc<Base>>,
}

/// Durable sessions, queues and Retained Messages.
pub struct Store {
    pub(crate) inner: Arc<Inner>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Store {
    /// Opens or makes the store, and reads it. Blocks.
    pub fn open(config: StoreConfig) -> Result<Self, OpenError> {
        config.check()?;
        let inner = Arc::new(open::for_writing::open(config)?);
        let threads = if inner.disk.is_some() { writer::start(&inner)? } else { Vec::new() };
        Ok(Self { inner, threads: Mutex::new(threads) })
    }

    /// Like [`open`](Self::open), but moves a damaged store aside and creates a new one. The second value then gives
    /// its new path and the damage.
    pub fn open_or_set_aside(config: StoreConfig) -> Result<(Self, Option<(PathBuf, String)>), OpenError> {
        match Self::open(config.clone()) {
            Err(OpenError::Corrupt { path, reason }) => {
                let aside = open::aside(&path);
                std::fs::rename(&path, &aside).map_err(|source| OpenError::Io { path: path.clone(), source })?;
                Ok((Self::open(config)?, Some((aside, reason))))
            }
            other => Ok((other?, None)),
        }
    }

    /// Writes the pending changes and stops the threads. Reads still work, but later changes are not stored.
    pub fn close(&self) {
        {
            let mut core = self.inner.core.lock();
            core.closed = true;
        }
        self.inner.wake.notify_all();
        self.inner.fold.notify_all();
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                tracing::error!("a thread of the session store panicked");
            }
        }
    }

    /// The session of a Client Identifier.
    pub fn find(&self, client_id: &str) -> Option<SessionNo> {
        self.inner.core.lock().state.by_client.get(client_id).copied()
    }

    /// A session without its subscriptions and queue.
    pub fn record(&self, no: SessionNo) -> Option<SessionRecord> {
        self.inner.core.lock().state.sessions.get(&no).map(|session| session.record.clone())
    }

    /// A copy of a session's complete state.
    pub fn session(&self, no: SessionNo) -> Option<SessionState> {
        self.inner.core.lock().state.sessions.get(&no).cloned()
    }

    /// The number of messages in a session's queue, sent or not.
    pub fn owed(&self, no: SessionNo) -> usize {
        self.inner.core.lock().state.sessions.get(&no).map_or(0, |session| session.queue.len())
    }

    /// The numbers of all sessions, in the order in which they began.
    pub fn sessions(&self) -> Vec<SessionNo> {
        let mut all: Vec<_> = self.inner.core.lock().state.sessions.keys().copied().collect();
        all.sort_unstable();
        all
    }

    /// The sessions whose Client Identifiers start with `prefix`, oldest first.
    pub(crate) fn sessions_named(&self, prefix: &str) -> Vec<(SessionNo, String)> {
        let core = self.inner.core.lock();
        let named = core.state.by_client.iter().filter(|(client_id, _)| client_id.starts_with(prefix));
        let mut all: Vec<_> = named.map(|(client_id, no)| (*no, client_id.clone())).collect();
        all.sort_unstable();
        all
    }

    /// Begins a session. One with the same Client Identifier ends.
    pub fn begin(&self, record: SessionRecord) -> SessionNo {
        let mut core = self.inner.core.lock();
        let no = core.state.next_session;
        core.push(Command::Session { no, record });
        self.notify(core);
        no
    }

    /// A commit that completes when all earlier changes are durable. It fails while the log cannot be written.
    pub fn so_far(&self) -> Commit {
        let mut core = self.inner.core.lock();
        let refusal = (core.closed && !core.volatile).then_some(Refusal::Closed);
        match refusal.map_or_else(|| core.wait_for_all(), Err) {
            Ok(answer) => {
                self.notify(core);
                Commit(answer)
            }
            Err(refusal) => Commit::refused(refusal),
        }
    }

    /// Changes a session's record. Does nothing if the session has ended.
    pub fn change(&self, no: SessionNo, f: impl FnOnce(&mut SessionRecord)) {
        let mut core = self.inner.core.lock();
        let Some(session) = core.state.sessions.get(&no) else { return };
        let mut record = session.record.clone();
        f(&mut record);
        if record != session.record {
            core.push(Command::Session { no, record });
            self.notify(core);
        }
    }

    /// Ends a session and drops its queue.
    pub fn end(&self, no: SessionNo) {
        self.command(no, |no| Command::End { no });
    }

    /// Adds or replaces a subscription.
    pub fn subscribe(&self, no: SessionNo, filter: &str, options: &[u8]) -> Commit {
        self.commit(no, |no| Command::Subscribe { no, filter, options })
    }

    /// Removes a subscription. While the log cannot be written, this fails and keeps the subscription.
    pub fn unsubscribe(&self, no: SessionNo, filter: &str) -> Commit {
        let core = self.inner.core.lock();
        match &core.fault {
            Some(fault) => Commit::refused(fault.clone()),
            None => self.commit_in(core, no, |no| Command::Unsubscribe { no, filter }),
        }
    }

    /// Why the log cannot be written now, if it cannot.
    pub fn fault(&self) -> Option<Refusal> {
        // Avoid the lock while the store is healthy.
        if !self.inner.faulted.load(Ordering::Acquire) {
            return None;
        }
        self.inner.core.lock().fault.clone()
    }

    /// Why a message would be refused now, if it would.
    pub fn refusal(&self) -> Option<Refusal> {
        // Every publish calls this, so avoid the lock if the store is healthy and has no limits.
        if !self.inner.faulted.load(Ordering::Acquire)
            && self.inner.config.max_bytes == 0
            && self.inner.config.max_messages == 0
        {
            return None;
        }
        let core = self.inner.core.lock();
        core.refusal().or_else(|| self.full(&core, 0))
    }

    fn full(&self, core: &Core, more: u64) -> Option<Refusal> {
        let config = &self.inner.config;
        if config.max_bytes > 0 && core.state.bytes + more > config.max_bytes {
            return Some(Refusal::Full("max_bytes"));
        }
        let messages = (core.state.messages.len() + core.state.retained.len()) as u64;
        if config.max_messages > 0 && messages >= config.max_messages {
            return Some(Refusal::Full("max_messages"));
        }
        None
    }

    /// Stores a message for its recipients. `inbound` records a QoS 2 publish in the publisher's session.
    ///
    /// Recipients that have ended are skipped. Those with a full queue are skipped and counted. Deliver and acknowledge
    /// the message only after the commit is done. If the commit fails, nothing is stored.
    pub fn publish(
        &self,
        message: &[u8],
        expires_at: Millis,
        recipients: &[Recipient],
        inbound: Option<(SessionNo, Inbound)>,
    ) -> Result<(MessageId, Commit), Refusal> {
        let mut core = self.inner.core.lock();
        let id = self.push_message(&mut core, message, expires_at, recipients, inbound, [])?;
        let answer = core.wait();
        self.notify(core);
        Ok((id, Commit(answer)))
    }

    /// Adds `receipts` and then the message to the frame, unless the message is refused.
    pub(crate) fn push_message(
        &self,
        core: &mut Core,
        message: &[u8],
        expires_at: Millis,
        recipients: &[Recipient],
        inbound: Option<(SessionNo, Inbound)>,
        receipts: impl IntoIterator<Item = Command<'static>>,
    ) -> Result<MessageId, Refusal> {
        // Without recipients the content is not needed, and only the publish itself is recorded.
        let message: &[u8] = if recipients.is_empty() {
            self.check_writable(core)?;
            &[]
        } else {
            self.check(core, message)?;
            message
        };
        let id = core.state.next_message;
        let mut owed: Vec<(SessionNo, Owed)> = Vec::with_capacity(recipients.len());
        for recipient in recipients {
            let no = recipient.session;
            let Some(seq) = core.state.reserve_seq(no, &HashSet::new()) else {
                self.count_unkept(core, no);
                continue;
            };
            let (qos, retain) = (recipient.qos, recipient.retain);
            let subscription_ids = recipient.subscription_ids.clone();
            owed.push((no, Owed::new(id, seq, qos, retain, subscription_ids)));
        }
        let inbound = inbound.map(|(no, inbound)| (no, Inbound { reached: Reached::Here(id), ..inbound }));
        count(&self.inner.tally.stored, (!owed.is_empty()).into());
        receipts.into_iter().for_each(|receipt| core.push(receipt));
        core.push(Command::Publish { id, expires_at, recipients: owed, inbound, message });
        Ok(id)
    }

    /// Checks that a message can be stored now.
    pub(crate) fn check(&self, core: &Core, message: &[u8]) -> Result<(), Refusal> {
        self.check_writable(core)?;
        self.taken_unless(core.short.clone().or_else(|| self.full(core, message.len() as u64)))
    }

    /// Checks that the log can be written now.
    fn check_writable(&self, core: &Core) -> Result<(), Refusal> {
        self.taken_unless(core.fault.clone().or_else(|| core.closed.then_some(Refusal::Closed)))
    }

    fn taken_unless(&self, refusal: Option<Refusal>) -> Result<(), Refusal> {
        let Some(refusal) = refusal else { return Ok(()) };
        count(&self.inner.tally.refused, 1);
        Err(refusal)
    }

    /// Counts a delivery that did not fit in a session's queue, unless the session has ended.
    pub(crate) fn count_unkept(&self, core: &Core, no: SessionNo) {
        count(&self.inner.tally.unkept, core.state.sessions.contains_key(&no).into());
    }

    /// Marks a message as sent and returns its Packet Identifier. Returns `None` if it is no longer queued.
    ///
    /// `ticket` is the message's number, or the low half of it.
    pub fn deliver(&self, no: SessionNo, ticket: u32) -> Option<u16> {
        let mut core = self.inner.core.lock();
        let message = core.state.message_of(ticket);
        let owed = first(core.state.sessions.get(&no)?, message, |stage| stage == Stage::Queued)?;
        let (seq, packet_id) = (owed.seq, owed.packet_id());
        core.push(Command::Sent { no, seq });
        self.notify(core);
        Some(packet_id)
    }

    /// Removes a message from a queue without sending it.
    pub fn drop_queued(&self, no: SessionNo, ticket: u32) {
        let mut core = self.inner.core.lock();
        let message = core.state.message_of(ticket);
        let found = core.state.sessions.get(&no).and_then(|session| {
            first(session, message, |stage| stage == Stage::Queued).or_else(|| first(session, message, |_| true))
        });
        let Some(seq) = found.map(|owed| owed.seq) else { return };
        core.push(Command::Done { no, seq });
        self.notify(core);
    }

    /// Records the client's PUBREC.
    pub fn received(&self, no: SessionNo, packet_id: u16) -> Commit {
        let mut core = self.inner.core.lock();
        let Some(seq) = core.state.sessions.get(&no).and_then(|s| by_packet_id(s, packet_id)) else {
            return Commit(None);
        };
        core.push(Command::Received { no, seq });
        core.frame.urgent = true;
        let answer = core.wait();
        self.notify(core);
        Commit(answer)
    }

    /// Records the client's PUBACK or PUBCOMP.
    pub fn acknowledged(&self, no: SessionNo, packet_id: u16) {
        let mut core = self.inner.core.lock();
        let Some(seq) = core.state.sessions.get(&no).and_then(|s| by_packet_id(s, packet_id)) else { return };
        core.push(Command::Done { no, seq });
        core.frame.urgent = true;
        self.notify(core);
    }

    /// A QoS 2 message that the session's client has sent and not released, under this Packet Identifier.
    pub fn inbound(&self, no: SessionNo, packet_id: u16) -> Option<Inbound> {
        let core = self.inner.core.lock();
        core.state.sessions.get(&no)?.inbound.iter().find(|inbound| inbound.packet_id == packet_id).copied()
    }

    /// All unreleased QoS 2 messages of the session's client, oldest first.
    pub fn all_inbound(&self, no: SessionNo) -> Vec<Inbound> {
        self.inner.core.lock().state.sessions.get(&no).map(|session| session.inbound.clone()).unwrap_or_default()
    }

    /// Records the client's PUBREL.
    pub fn released(&self, no: SessionNo, packet_id: u16) -> Commit {
        let mut core = self.inner.core.lock();
        if !core.state.sessions.contains_key(&no) {
            return Commit(None);
        }
        core.push(Command::Released { no, packet_id });
        core.frame.urgent = true;
        let answer = core.wait();
        self.notify(core);
        Commit(answer)
    }

    /// Sets the Retained Message of a topic.
    pub fn retain(&self, topic: &str, expires_at: Millis, message: &[u8]) -> Result<Commit, Refusal> {
        let mut core = self.inner.core.lock();
        self.check(&core, message)?;
        core.push(Command::Retain { topic, expires_at, message });
        let answer = core.wait();
        self.notify(core);
        Ok(Commit(answer))
    }

    /// Removes the Retained Message of a topic. While the log cannot be written, it is still removed from memory,
    /// because another node may have cleared it. The commit then fails, since a restart may bring it back.
    pub fn clear(&self, topic: &str) -> Commit {
        let mut core = self.inner.core.lock();
        let fault = core.fault.clone();
        if !core.state.retained.contains_key(topic) {
            let is_certain = !core.doubtful.contains(topic);
            drop(core);
            return match fault {
                Some(_) if is_certain => Commit(None),
                Some(fault) => Commit::refused(fault),
                // An earlier removal may still be in flight, and may fail.
                None => self.so_far(),
            };
        }
        core.push(Command::Clear { topic });
        let answer = core.wait();
        self.notify(core);
        fault.map_or(Commit(answer), Commit::refused)
    }

    /// Topics with a Retained Message, and when each expires.
    pub fn retained(&self) -> Vec<(String, Millis)> {
        let core = self.inner.core.lock();
        core.state.retained.iter().map(|(topic, stored)| (topic.clone(), stored.expires_at)).collect()
    }

    /// When the Retained Message of a topic expires, if there is one.
    pub fn retained_until(&self, topic: &str) -> Option<Millis> {
        self.inner.core.lock().state.retained.get(topic).map(|stored| stored.expires_at)
    }

    /// The bytes of a Retained Message. Reads from the disk.
    pub fn retained_message(&self, topic: &str) -> Option<Vec<u8>> {
        self.read(Key::Retained(topic.to_owned()))
    }

    /// The bytes of a message. Reads from the disk.
    pub fn message(&self, id: MessageId) -> Option<Vec<u8>> {
        if let Some(messages) = &self.inner.core.lock().state.in_memory {
            return messages.get(&id).map(|message| message.to_vec());
        }
        self.read(Key::Message(id))
    }

    fn read(&self, key: Key) -> Option<Vec<u8>> {
        let disk = self.inner.disk.as_ref()?;
        let mut waited = false;
        loop {
            let (stored, frame_at) = {
                let core = self.inner.core.lock();
                let stored = match &key {
                    Key::Message(id) => core.state.messages.get(id).copied(),
                    Key::Retained(topic) => core.state.retained.get(topic).copied(),
                    Key::Session(_) | Key::Heard(_) => None,
                }?;
                (stored, core.frame_at)
            };
            let read = match stored.place {
                Place::Base => disk.base.lock().clone().message(&key).map_err(|e| e.to_string()),
                // The message is in a frame that is not written yet.
                Place::Log(at) if !waited && (at >= frame_at || at >= disk.segments.end()) => {
                    self.flush().ok()?;
                    waited = true;
                    continue;
                }
                Place::Log(at) => disk.segments.read(at, stored.len as usize).map_err(|e| e.to_string()),
            };
            match read {
                Ok(bytes) => return Some(bytes),
                // A checkpoint may have moved it in between: then it is found at its new place.
                Err(_) if !waited => waited = true,
                Err(reason) => {
                    tracing::error!(?key, reason, "stored message cannot be read");
                    return None;
                }
            }
        }
    }

    /// Waits until everything so far is written, and durable where that is promised.
    pub fn flush(&self) -> Result<(), Refusal> {
        writer::flush(&self.inner)
    }

    /// Runs a checkpoint now. Blocks.
    pub fn checkpoint(&self) -> Result<(), Refusal> {
        crate::checkpoint::run(&self.inner)
    }

    /// Drops the queued and Retained Messages that expired before `now`, and returns the topics of the latter. A sent
    /// message stays until it is acknowledged. If sled is then mostly garbage, this requests a checkpoint.
    pub fn sweep(&self, now: Millis) -> Vec<String> {
        for no in self.sessions() {
            // Lock for one session at a time, so that other threads never wait long.
            let mut core = self.inner.core.lock();
            let state = &core.state;
            let Some(session) = state.sessions.get(&no) else { continue };
            let expired = |owed: &&Owed| {
                owed.stage == Stage::Queued
                    && state.messages.get(&owed.message).is_some_and(|stored| stored.expires_at <= now)
            };
            let expired: Vec<Seq> = session.queue.iter().filter(expired).map(|owed| owed.seq).collect();
            if expired.is_empty() {
                continue;
            }
            count(&self.inner.tally.expired, expired.len() as u64);
            expired.into_iter().for_each(|seq| core.push(Command::Done { no, seq }));
            self.notify(core);
        }
        let mut core = self.inner.core.lock();
        let topics: Vec<String> =
            core.state.retained.iter().filter(|(_, s)| s.expires_at <= now).map(|(topic, _)| topic.clone()).collect();
        topics.iter().for_each(|topic| core.push(Command::Clear { topic }));
        core.state.shrink();
        self.notify(core);
        crate::checkpoint::want_if_garbage(&self.inner);
        topics
    }

    /// Writes a heartbeat. Call it every [`BEAT_EVERY`](crate::BEAT_EVERY). After a crash, the sessions that were
    /// online count as disconnected since the first missed heartbeat.
    pub fn beat(&self) {
        let mut core = self.inner.core.lock();
        let Some((no, record)) = core.state.sessions.iter().next().map(|(no, s)| (*no, s.record.clone())) else {
            return;
        };
        // Any command will do: its frame carries the time.
        core.push(Command::Session { no, record });
        self.notify(core);
    }

    /// The end offset of the log, for tests.
    #[doc(hidden)]
    pub fn log_end(&self) -> u64 {
        self.inner.disk.as_ref().map_or(0, |disk| disk.journal.lock().end())
    }

    /// The offset up to which the log is durable, for tests. A power cut may lose any later page.
    #[doc(hidden)]
    pub fn log_durable(&self) -> u64 {
        self.inner.disk.as_ref().map_or(0, |disk| disk.journal.lock().durable())
    }

    /// Facts for metrics and health.
    pub fn status(&self) -> Status {
        let tally = &self.inner.tally;
        let get = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let disk_bytes = self.inner.disk.as_ref().map_or(0, |disk| {
            let journal = disk.journal.lock().bytes();
            journal + disk.base.lock().bytes()
        });
        let core = self.inner.core.lock();
        Status {
            sessions: core.state.sessions.len() as u64,
            messages: core.state.messages.len() as u64,
            owed: core.state.owed,
            retained: core.state.retained.len() as u64,
            bytes: core.state.bytes,
            disk_bytes,
            fault: core.refusal(),
            commits: get(&tally.commits),
            stored: get(&tally.stored),
            refused: get(&tally.refused),
            unkept: get(&tally.unkept),
            expired: get(&tally.expired),
            checkpoints: get(&tally.checkpoints),
        }
    }

    /// The settings with which it was opened.
    pub fn config(&self) -> &StoreConfig {
        &self.inner.config
    }

    pub(crate) fn command(&self, no: SessionNo, command: impl FnOnce(SessionNo) -> Command<'static>) {
        let mut core = self.inner.core.lock();
        if core.state.sessions.contains_key(&no) {
            core.push(command(no));
            self.notify(core);
        }
    }

    fn commit<'a>(&self, no: SessionNo, command: impl FnOnce(SessionNo) -> Command<'a>) -> Commit {
        self.commit_in(self.inner.core.lock(), no, command)
    }

    fn commit_in<'a>(
        &self,
        mut core: MutexGuard<'_, Core>,
        no: SessionNo,
        command: impl FnOnce(SessionNo) -> Command<'a>,
    ) -> Commit {
        if !core.state.sessions.contains_key(&no) {
            return Commit(None);
        }
        core.push(command(no));
        let answer = core.wait();
        self.notify(core);
        Commit(answer)
    }

    /// Wakes the writer if the frame has become more urgent.
    pub(crate) fn notify(&self, mut core: MutexGuard<'_, Core>) {
        let wakes = core.frame.waiters.len() >= core.enough && core.frame.raise_priority();
        drop(core);
        if wakes {
            self.inner.wake.notify_one();
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.close();
    }
}

/// The first queue entry of a message at a matching stage. A queue is sorted by message, and can hold one twice.
fn first(session: &SessionState, message: MessageId, stage: impl Fn(Stage) -> bool) -> Option<&Owed> {
    let at = session.queue.partition_point(|owed| owed.message < message);
    session.queue.range(at..).take_while(|owed| owed.message == message).find(|owed| stage(owed.stage))
}

/// The queue position with this Packet Identifier. Identifiers wrap around, so this tries each round.
fn by_packet_id(session: &SessionState, packet_id: u16) -> Option<Seq> {
    let front = session.queue.front()?.seq;
    // The store assigns no higher identifier. Without this check, one would match an entry of the next round.
    let wanted = u64::from(packet_id).checked_sub(1).filter(|wanted| *wanted < PACKET_IDS)?;
    let mut seq = front - front % PACKET_IDS + wanted;
    while seq < session.next_seq {
        if seq >= front && session.position(seq).is_some() {
            return Some(seq);
        }
        seq += PACKET_IDS;
    }
    None
}
