//! The value of `$session/epoch`, which tells a device that its session has a *gap*: a lost QoS 1 or 2 message.
//!
//! That value is unrelated to [`crate::Epoch`]. A session gets one when it first subscribes, so the others cost nothing.
//! The subscription is kept here and has no route, so no published message reaches it.

use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};

use crate::apply::Apply;
use crate::collections::{Owned, PagedMap, owner};
use crate::state::Data;
use crate::types::UniqueId;
use crate::{Delivery, Millis, PayloadId, QoS, Session, SessionId, State, SubscriptionKey, streams};

owner!(ByGaps);

/// The Topic Filter and Topic Name under which a client gets its [`SessionEpoch`].
pub const EPOCH_TOPIC: &str = "$session/epoch";
/// A connection counts a message's own expiry from its arrival, which is a little before its entry.
const EXPIRY_LEAD: Millis = 1000;

/// What a subscriber of [`EPOCH_TOPIC`] is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionEpoch {
    /// It is opaque, and never repeats.
    pub value: u128,
    /// The Subscription Identifier.
    pub subscription_id: Option<NonZeroU32>,
}

/// The order of the fields is part of the format, as in the next type.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Gaps {
    sessions: PagedMap<SessionId, Watcher>,
    /// By filter: the newest unread message that a stream has lost, and the state's last identifier at its latest loss.
    streams: PagedMap<Box<str>, (PayloadId, u64)>,
    /// It is part of every value. Version 9 encodes it apart from the other fields.
    #[serde(skip)]
    pub(crate) renewal: Option<UniqueId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Watcher {
    value: UniqueId,
    /// The value outlasts the subscription, because a device may subscribe only to read it.
    is_subscribed: bool,
    subscription_id: Option<NonZeroU32>,
}

/// A loss of the current change.
pub(crate) enum Gap {
    /// By Client Identifier.
    Session(Box<str>),
    Stream(Box<str>, PayloadId),
}

impl State {
    /// `None` unless the session has subscribed to [`EPOCH_TOPIC`].
    pub fn session_epoch(&self, session: &Session) -> Option<SessionEpoch> {
        let watcher = self.data.gaps.sessions.get(&session.id).filter(|watcher| watcher.is_subscribed)?;
        let value = watcher.value.opaque() ^ self.data.gaps.renewal.map_or(0, UniqueId::opaque);
        Some(SessionEpoch { value, subscription_id: watcher.subscription_id })
    }
}

impl Gaps {
    pub(crate) fn are_watched(&self) -> bool {
        self.sessions.len() > 0
    }
}

impl Delivery {
    /// Whether its loss at this time is a gap.
    pub(crate) fn leaves_gap(&self, now: Millis) -> bool {
        let has_expired_by_itself = self.has_own_expiry && self.expires_at <= now.saturating_add(EXPIRY_LEAD);
        self.qos != QoS::AtMostOnce && !has_expired_by_itself
    }
}

pub(crate) fn is_epoch(cx: &Apply<'_>, key: &SubscriptionKey) -> bool {
    cx.data.rules.tells_of_gaps && key.share.is_none() && *key.filter == *EPOCH_TOPIC
}

/// Returns whether the subscription existed.
pub(crate) fn subscribe(cx: &mut Apply<'_>, id: SessionId, subscription_id: Option<NonZeroU32>) -> bool {
    let known = cx.data.gaps.sessions.get(&id).copied();
    let value = known.map_or_else(|| cx.unique_id(), |known| known.value);
    cx.data.gaps.edit().sessions.insert(id, Watcher { value, is_subscribed: true, subscription_id });
    cx.data.sessions.get(&id).inspect(|session| cx.out.wake(session));
    known.is_some_and(|known| known.is_subscribed)
}

/// Returns whether the subscription existed.
pub(crate) fn unsubscribe(cx: &mut Apply<'_>, id: SessionId) -> bool {
    cx.data.gaps.edit().sessions.get_mut(&id).is_some_and(|watcher| std::mem::take(&mut watcher.is_subscribed))
}

pub(crate) fn forget_session(cx: &mut Apply<'_>, id: SessionId) {
    cx.data.gaps.edit().sessions.remove(&id);
}

pub(crate) fn forget_stream(cx: &mut Apply<'_>, filter: &str) {
    cx.data.gaps.edit().streams.remove(filter);
}

/// Gives a session a new value.
pub(crate) fn note(cx: &mut Apply<'_>, id: SessionId) {
    let Some(&watcher) = cx.data.gaps.sessions.get(&id) else { return };
    let value = cx.unique_id();
    cx.data.gaps.edit().sessions.insert(id, Watcher { value, ..watcher });
    cx.data.sessions.get(&id).inspect(|session| cx.out.wake(session));
}

/// Gives all sessions a new value. Only the connected ones cost any work.
pub(crate) fn renew_all(cx: &mut Apply<'_>) {
    let renewal = cx.unique_id();
    cx.data.gaps.edit().renewal = Some(renewal);
    let watchers = cx.index.connections.values().filter(|id| cx.data.gaps.sessions.get(id).is_some());
    watchers.filter_map(|id| cx.data.sessions.get(id)).for_each(|session| cx.out.wake(session));
}

/// Records the gaps that the current change has collected so far.
#[inline]
pub(crate) fn note_collected(cx: &mut Apply<'_>) {
    let Some(collected) = cx.out.gaps.as_mut().map(std::mem::take) else { return };
    for gap in collected {
        match gap {
            Gap::Session(client_id) => {
                cx.index.clients.get(&client_id).copied().inspect(|id| note(cx, *id));
            }
            Gap::Stream(filter, payload) if cx.data.streams.by_filter.contains_key(&filter) => {
                let newest = cx.data.gaps.streams.get(&filter).map_or(payload, |(known, _)| payload.max(*known));
                streams::request_round(cx, &filter);
                cx.data.gaps.edit().streams.insert(filter, (newest, cx.data.last_id));
            }
            Gap::Stream(..) => {}
        }
    }
}

/// Notes a gap if a stream has lost a message that the session had not read. Call it before the cursor moves.
#[inline]
pub(crate) fn check_streams(cx: &mut Apply<'_>, id: SessionId) {
    note_collected(cx);
    let Gaps { sessions, streams, .. } = &*cx.data.gaps;
    if streams.len() == 0 {
        return;
    }
    let Some((watcher, session)) = sessions.get(&id).zip(cx.data.sessions.get(&id)) else { return };
    let is_unreported =
        |&(payload, last_id): &(PayloadId, u64)| session.cursor < payload && watcher.value.serial <= last_id;
    if session.is_persistent
        && session.acknowledged_filters().filter_map(|filter| streams.get(filter)).any(is_unreported)
    {
        note(cx, id);
    }
}

/// The subscriptions for a backup, by Client Identifier. It has no values, because a restored session needs a new one.
pub(crate) fn subscriptions(data: &Data) -> impl Iterator<Item = (Box<str>, Option<NonZeroU32>)> {
    let subscribed = data.gaps.sessions.iter().filter(|(_, watcher)| watcher.is_subscribed);
    subscribed.filter_map(|(id, watcher)| Some((data.sessions.get(id)?.client_id.clone(), watcher.subscription_id)))
}

pub(crate) fn restore(cx: &mut Apply<'_>, subscriptions: Vec<(Box<str>, Option<NonZeroU32>)>) {
    for (client_id, subscription_id) in subscriptions {
        if let Some(&id) = cx.index.clients.get(&client_id) {
            subscribe(cx, id, subscription_id);
        }
    }
}
