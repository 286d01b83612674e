//! The calls that the log makes. They run under the state's lock, so they only wake other tasks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use ciqadamq_session_log::{Changes, Driver};
use ciqadamq_session_state::{
    Audience, Change, CloseReason, DiscardCause, Effect, Effects, Event, Feature, Message, Node, Notice,
    OfflineNotices, Process, Refusal, Reply, State, StreamNotice, SyncNeed, UserEvent,
};
use tracing::warn;

use super::{Attached, Committed, Inner, Published, Replica};
use crate::base::close::Close;
use crate::base::failure::Failure;
use crate::base::limits::discards::is_user_limit;
use crate::base::limits::holder::Holder;
use crate::replica::content::Stored;
use crate::replica::{notices, streams};

impl Driver for Replica {
    fn poll_changes(&self, state: &State, bytes_max: usize) -> Changes {
        let mut inner = self.inner.lock();
        if !self.schedule.take() {
            return Changes::default();
        }
        let now = self.started.elapsed();
        let is_urgent = inner.node.has_urgent_acks();
        let changes = inner.node.poll_changes(state, now.as_millis() as u64, bytes_max);
        if inner.node.has_unsent() {
            self.schedule.hurry();
        }
        let is_flushed = |sequence| inner.node.ticket(sequence).is_none_or(|ticket| ticket <= inner.sync_until);
        let needs_sync =
            changes.iter().any(|change| change.sequence().is_none_or(is_flushed) || must_be_synced(state, change));
        let (bytes, awaited_acks) = (inner.node.polled_bytes(), self.schedule.take_awaited());
        Changes { changes, bytes, needs_sync, is_urgent, awaited_acks }
    }

    fn retry(&self) {
        self.inner.lock().node.retry();
    }

    fn closed(&self) {
        self.give_up();
    }

    fn applied(&self, state: &State, effects: Effects, is_durable: bool) {
        let mut inner = self.inner.lock();
        if !inner.mailboxes.is_empty() {
            let messages = effects.wills.chunk_by(|first, next| Arc::ptr_eq(&first.content.0, &next.content.0));
            self.published.extend(messages.filter_map(|copies| self.published_form(copies)).collect());
        }
        self.count_published(&inner.node, &effects.addressed);
        let events = inner.node.applied(state, effects.addressed);
        if inner.node.has_overtaken_acks(state) {
            self.hurry();
        }
        self.dispatch(&mut inner, state, events, is_durable);
    }

    fn streamed(&self, state: &State, notices: Vec<StreamNotice>) {
        for notice in &notices {
            if let StreamNotice::Refused(sequence, limit) = notice {
                let mut inner = self.inner.lock();
                let ticket = inner.node.ticket(*sequence);
                inner.limits_reached.extend(ticket.map(|ticket| (ticket, limit.cause)));
            } else if let StreamNotice::Overdue(connection) = notice
                && let Some(mailbox) = self.inner.lock().mailboxes.get(connection)
            {
                let client_id = &*mailbox.id.client_id;
                warn!(client_id, check = "ack_wait_secs", "connection closed: a worker did not acknowledge in time");
                mailbox.request_close(Close::overdue());
            }
        }
        let queued = streams::digest(notices, state, &self.log, self.env.metrics());
        if self.env.settings().fires_offline_message {
            self.broadcasts.extend(queued);
        }
    }

    fn offline_notices(&self) -> OfflineNotices {
        if self.env.settings().fires_offline_message { OfflineNotices::Report } else { OfflineNotices::Omit }
    }

    fn is_busy(&self) -> bool {
        self.reports.len() > notices::BUSY
    }

    fn installed(&self, state: &State) {
        let mut inner = self.inner.lock();
        let events = inner.node.installed(state);
        // Close the clean sessions, because the skipped entries may have had messages for them. The messages of
        // persistent sessions are in the snapshot.
        for mailbox in inner.mailboxes.values() {
            if state.session(&mailbox.id.client_id).is_some_and(|session| !session.is_persistent) {
                mailbox.request_close(Close::by_log(CloseReason::Snapshot));
            }
        }
        self.dispatch(&mut inner, state, events, true);
    }

    fn replaced(&self, state: &State) {
        let mut inner = self.inner.lock();
        let events = inner.node.replaced(state);
        self.dispatch(&mut inner, state, events, true);
    }
}

impl Replica {
    /// Counts the messages that this node has proposed.
    fn count_published(&self, node: &Node, effects: &[(Process, Effect)]) {
        let own = self.log.process();
        for (process, effect) in effects {
            if let Effect::Reply(sequence, Ok(Reply::Published(count))) = effect
                && *process == own
                && node.class(*sequence).is_some_and(|class| class.is_message)
            {
                self.env.metrics().delivered.inc_by(*count as u64);
                self.env.metrics().stored.inc();
            }
        }
    }

    /// `copies` differ only in their topics.
    fn published_form(&self, copies: &[Message]) -> Option<Published> {
        let content = &copies.first().filter(|message| message.audience == Audience::All)?.content;
        Some(match UserEvent::decode(&content.0) {
            Some(UserEvent::About(delivery)) => Published::Event(Stored::new(&self.log, delivery)),
            _ => Published::Content(content.clone(), copies.iter().map(|copy| copy.topic.clone()).collect()),
        })
    }

    /// Hands the events of an entry to the tasks that wait for them. A failure to send is ignored, because it only
    /// means that the task no longer waits.
    fn dispatch(&self, inner: &mut Inner, state: &State, events: Vec<Event>, is_durable: bool) {
        let (mut replies, mut notices) = (Vec::new(), Vec::new());
        for event in events {
            match event {
                Event::Accepted { connection, is_present, barrier } => {
                    if let Some((mailbox, outbox)) = inner.mailboxes.get(&connection).zip(inner.node.outbox(connection))
                    {
                        mailbox.outbox.get_or_init(|| outbox);
                    }
                    drop(
                        inner
                            .logins
                            .remove(&connection)
                            .map(|login| login.send(Ok(Attached { connection, is_present, barrier }))),
                    );
                }
                Event::Refused(id, refusal) => {
                    drop(inner.logins.remove(&id).map(|login| login.send(Err(refusal.into()))))
                }
                Event::Close(id, reason) => {
                    drop(inner.logins.remove(&id).map(|login| login.send(Err(Refusal::Stale.into()))));
                    inner.mailboxes.remove(&id).inspect(|mailbox| mailbox.supersede(reason));
                }
                Event::Ready(id) => {
                    inner.mailboxes.get(&id).inspect(|mailbox| mailbox.signal());
                }
                Event::Reply(ticket, outcome) => replies.push((ticket, outcome)),
                Event::Notice(Notice::QueuedOffline(..)) if !self.env.settings().fires_offline_message => {}
                Event::Notice(notice) => notices.push(notice),
            }
        }
        self.reports.extend(notices::digest(notices, self.reports.len(), state, &self.log, self.env.metrics()));
        self.ended_groups.follow(state);
        // Wake the publishers last, so that a publisher's next direct message is queued behind this entry's messages.
        self.has_work.store(state.has_work(), Ordering::Release);
        self.wants_stubs.store(state.wants_stubs(), Ordering::Relaxed);
        self.last_id.store(state.last_id(), Ordering::Release);
        self.applied.store(state.applied(), Ordering::Release);
        for (ticket, outcome) in replies {
            // `StoreFull` stands for all limits, and a notice names the exact one.
            let limit = inner.limits_reached.get(&ticket).copied();
            let outcome = outcome.map_err(|refusal| match limit {
                Some(cause) if refusal == Refusal::StoreFull && is_user_limit(cause) => Failure::UserLimit(cause),
                _ => Failure::Refused(refusal),
            });
            if matches!(outcome, Err(Failure::Refused(Refusal::StoreFull))) {
                self.env.metrics().refused.inc();
                // From cluster version 5 on, the state names every limit but the store's own, so a refusal without
                // a name is the store's.
                if limit.is_none() && Feature::NamedRefusals.is_in(state.version()) {
                    self.env.metrics().discards.note_refusal(state, &Holder::store(), DiscardCause::StoreFull);
                }
            }
            inner.unawaited.remove(&ticket);
            if let Some(waiter) = inner.waiters.remove(&ticket) {
                let committed =
                    |reply| Committed { reply, index: state.applied(), version: state.version(), is_durable };
                drop(waiter.send(outcome.map(committed)));
            }
        }
        inner.limits_reached.clear();
        if inner.node.has_due_wills() {
            self.will_due.notify_one();
        }
        self.progress.notify_waiters();
    }
}

/// Whether a change must be synced although nobody has asked for that.
fn must_be_synced(state: &State, change: &Change) -> bool {
    match change.class().sync {
        SyncNeed::IfAsked => false,
        SyncNeed::IfPersistent(id) => state.session_by_id(id).is_some_and(|session| session.is_persistent),
        _ => true,
    }
}
