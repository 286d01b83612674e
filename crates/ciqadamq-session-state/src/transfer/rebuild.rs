//! Derives what a snapshot leaves out: some fields of the data, and the indexes.

use std::collections::BTreeMap;

use crate::amqp::NamedQueue;
use crate::collections::{Counted, Owned, Table, Tracked};
use crate::delayed::DelayedMessage;
use crate::routes::Subscriber;
use crate::sessions::Share;
use crate::state::{Data, Index};
use crate::store::{Counts, Resource};
use crate::streams::Streams;
use crate::timers::Timer;
use crate::{Delayed, Options, Session, SessionId, SessionIdentity, ShareId, amqp, delayed, events, retained, streams};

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
            if let Some(mut queue) = self.queues.remove(id) {
                let creation = data.creations.get(&Resource::Queue(share.key.filter.clone()));
                queue.user = creation.and_then(|creation| Some(creation.payer.as_ref()?.key));
                let consuming = queue.members.iter().filter(|(_, member)| member.consumers > 0);
                share.online.extend(consuming.map(|(session, _)| *session));
                share.queue = Owned::new(Some(Box::new(queue)));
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
            }
            session.derive_user_key();
            session.window.count_shared();
            let subscriptions = std::mem::take(&mut session.subscriptions);
            for subscription in &subscriptions {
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
            sessions,
            shares: Owned::new(shares),
            streams: Owned::new(streams),
            delayed: Owned::new(delayed),
            ..data
        })
    }
}

impl Index {
    /// Only reads the data, so a copy goes on sharing its sessions with the original.
    pub(crate) fn of(data: &Data) -> Self {
        let mut index = Self { counts: Counts::of(data), ..Self::default() };
        amqp::index_amqp(data, &mut index);
        data.shares.iter().for_each(|(id, share)| index.add_stored_share(*id, share));
        streams::index_streams(data, &mut index);
        data.sessions.values().for_each(|session| index.add_stored_session(session));
        for (client_id, will) in data.wills.iter() {
            index.payloads.hold(will.payload, 0);
            index.timers.set(Timer::Will(client_id.clone()), will.retry_at);
        }
        data.retained.iter().for_each(|(topic, retained)| retained::index_retained(&mut index, topic, retained));
        index.payloads.hold_all(data.migration.messages.values());
        for (id, size) in data.restore.iter().flat_map(|restore| restore.payloads.values()) {
            index.payloads.hold(*id, *size);
        }
        for (delayed, message) in data.delayed.iter() {
            delayed::index_delayed(&mut index, *delayed, message);
        }
        events::index_reports(data, &mut index);
        for (user, (_, until)) in data.revocations.iter() {
            index.timers.set(Timer::Revocation(user.clone()), *until);
        }
        events::index_presence(data, &mut index);
        data.purged.iter().for_each(|backlog| index.payloads.hold_all(backlog.items().iter()));
        index.announce_bindings();
        index
    }

    fn add_stored_share(&mut self, id: ShareId, share: &Share) {
        if share.queue.is_none() {
            self.shares.insert(share.key.clone(), id);
            self.routes.insert(&share.key.filter, Subscriber::Share(id), Options::default());
        }
        self.timers.set(Timer::Share(id), share.deadline());
        self.payloads.hold_all(share.backlog.items().iter());
    }

    fn add_stored_session(&mut self, session: &Session) {
        self.list_session(session);
        self.accounts.add_subscriptions(session.limited_user(), session.subscription_bytes());
        self.timers.set(Timer::Session(session.id), session.deadline());
        for subscription in &session.subscriptions {
            let filter = &subscription.key.filter;
            if subscription.key.share.is_some() {
                self.routes.add_member(filter, session.is_persistent);
            } else if !streams::index_reader(self, session, filter) {
                self.routes.insert(filter, session.subscriber(), subscription.options);
            }
        }
        self.payloads.hold_all(session.in_flight().map(|(_, delivery)| delivery));
        self.payloads.hold_all(session.backlog.items().iter());
        session.will.as_ref().inspect(|will| self.payloads.hold(will.payload, 0));
    }
}
