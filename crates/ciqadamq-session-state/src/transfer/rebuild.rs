//! Derives what a snapshot leaves out: some fields of the data, and the indexes.

use std::collections::BTreeMap;

use super::owned;
use crate::amqp::NamedQueue;
use crate::collections::{Table, Tracked};
use crate::delayed::DelayedMessage;
use crate::sessions::Share;
use crate::state::{Data, Index};
use crate::store::{Counts, Resource};
use crate::streams::Streams;
use crate::{
    Delayed, Session, SessionId, SessionIdentity, ShareId, amqp, delayed, events, idempotency, retained, sessions,
    streams,
};

/// The tables whose values a snapshot holds in several parts, while they are decoded.
#[derive(Default)]
pub(super) struct Parts {
    pub(super) sessions: Tracked<SessionId, Session>,
    pub(super) shares: Tracked<ShareId, Share>,
    pub(super) queues: BTreeMap<ShareId, NamedQueue>,
    pub(super) streams: Streams,
    pub(super) delayed: Table<Delayed, DelayedMessage>,
}

impl Parts {
    /// Fills the fields that are not encoded, and gives the tables to their owners. `None` if a Shared Subscription has no group.
    pub(super) fn complete(mut self, data: Data) -> Option<Data> {
        let mut groups = BTreeMap::new();
        self.shares.uncounted().for_each_mut(|id, share| {
            share.is_input_queue = data.input_queues.contains(*id);
            if let Some(mut queue) = self.queues.remove(id) {
                let creation = data.creations.get(&Resource::Queue(share.key.filter.clone()));
                queue.user = creation.and_then(|creation| Some(creation.payer.as_ref()?.key));
                let consuming = queue.members.iter().filter(|(_, member)| member.consumers > 0);
                share.online.extend(consuming.map(|(session, _)| *session));
                share.queue = owned(Some(Box::new(queue)));
            } else {
                groups.insert(share.key.clone(), *id);
            }
        });
        let streams = self.streams.by_filter.uncounted();
        let shares = self.shares.uncounted();
        let mut is_whole = true;
        self.sessions.uncounted().for_each_mut(|_, session| {
            if let Some(link) = &mut session.link {
                link.identity = SessionIdentity::new(&session.client_id, &session.owner);
                link.skips_held_ids = data.rules.skips_held_ids;
            }
            session.is_input_queue = data.input_queues.contains(session.id.as_queue());
            session.derive_user_key();
            session.window.count_shared();
            let subscriptions = std::mem::take(&mut session.subscriptions);
            for subscription in subscriptions.iter() {
                if subscription.key.share.is_some() {
                    match groups.get(&subscription.key).and_then(|id| Some((*id, shares.get_mut(id)?))) {
                        Some((id, share)) => share.add(id, session, subscription.options),
                        None => is_whole = false,
                    }
                } else if session.is_persistent
                    && let Some(stream) = streams.get_mut(&subscription.key.filter)
                {
                    stream.lanes.iter_mut().for_each(|lane| lane.enter(session.reader()));
                }
            }
            session.subscriptions = subscriptions;
        });
        shares.for_each_mut(|_, share| {
            let owner = share.queue.as_ref().and_then(|queue| self.sessions.get(&queue.owner?));
            owner.inspect(|owner| share.note_role(owner));
        });
        let Self { sessions, shares, streams, delayed, .. } = self;
        is_whole.then(|| Data {
            sessions: owned(sessions),
            shares: owned(shares),
            streams: owned(streams),
            delayed: owned(delayed),
            ..data
        })
    }
}

impl Index {
    /// Only reads the data, so a copy goes on sharing its sessions with the original.
    pub(crate) fn of(data: &Data) -> Self {
        let mut index = Self { counts: Counts::of(data), ..Self::default() };
        amqp::index_amqp(data, &mut index);
        streams::index_streams(data, &mut index);
        sessions::index_sessions(data, &mut index);
        data.retained.iter().for_each(|(topic, retained)| retained::index_retained(&mut index, topic, retained));
        index.payloads.hold_all(data.migration.messages.values());
        for (id, size) in data.restore.iter().flat_map(|restore| restore.payloads.values()) {
            index.payloads.hold(*id, *size);
        }
        for (delayed, message) in data.delayed.iter() {
            delayed::index_delayed(&mut index, *delayed, message);
        }
        events::index_reports(data, &mut index);
        idempotency::index_keys(data, &mut index);
        events::index_presence(data, &mut index);
        data.purged.iter().for_each(|backlog| index.payloads.hold_all(backlog.items().iter()));
        index.announce_bindings();
        index
    }
}
