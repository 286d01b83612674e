//! Finds the devices that get a message, for its push events and receipts.

use std::collections::BTreeMap;

use crate::apply::Apply;
use crate::sessions::Share;
use crate::{Matches, Message, QoS, Session, SessionId, ShareId};

/// The devices of one user that get a message.
#[derive(Default)]
pub(super) struct Devices<'a> {
    pub(super) userid: &'a str,
    /// By the number of the session or the group.
    pub(super) all: BTreeMap<u64, Device<'a>>,
    /// Whether one of the devices gets the message at QoS 1 or 2.
    pub(super) can_acknowledge: bool,
}

/// A persistent session, or a group in which one user's sessions share the messages.
pub(super) struct Device<'a> {
    pub(super) client_id: &'a str,
    /// The connections that may acknowledge the message.
    pub(super) connected: Vec<SessionId>,
}

/// The devices that get a message, by user key. A connection that gets the message at QoS 0 is left out, because it
/// acknowledges nothing.
pub(super) fn devices_of<'a>(cx: &'a Apply<'_>, message: &Message, matches: &Matches) -> BTreeMap<u64, Devices<'a>> {
    let mut users = BTreeMap::<u64, Devices<'_>>::new();
    let mut add = |number: u64, id: SessionId, qos: QoS| {
        let is_counted = |session: &&Session| session.is_persistent && !session.standing.is_suspended;
        let Some(session) = cx.data.sessions.get(&id).filter(is_counted) else { return };
        let can_acknowledge = qos != QoS::AtMostOnce;
        let is_connected = session.link.is_some();
        let Some(userid) = session.owner.userid.as_deref().filter(|_| can_acknowledge || !is_connected) else {
            return;
        };
        let devices = users.entry(session.user_key).or_insert_with(|| Devices { userid, ..Devices::default() });
        let device = devices.all.entry(number);
        let device = device.or_insert_with(|| Device { client_id: &session.client_id, connected: Vec::new() });
        if is_connected && device.connected.last() != Some(&id) {
            device.connected.push(id);
        }
        devices.can_acknowledge |= can_acknowledge;
    };
    for recipient in &matches.route.recipients {
        add(recipient.session.0, recipient.session, recipient.qos);
    }
    for (id, qos) in subscriptions_of_readers(cx, message, &matches.streams) {
        add(id.0, id, qos);
    }
    for id in &matches.route.shares {
        for (member, options) in group_of_one_user(cx, *id).into_iter().flat_map(|group| &group.members) {
            add(id.0, *member, options.qos);
        }
    }
    users
}

/// A group whose members all belong to one user who is not the backend.
pub(super) fn group_of_one_user<'a>(cx: &'a Apply<'_>, id: ShareId) -> Option<&'a Share> {
    let group = cx.data.shares.get(&id).filter(|_| cx.data.rules.counts_groups_as_devices)?;
    let user = (*group.users.values().next()?)?;
    let has_only_users = group.queue.is_none() && group.users.len() == group.members.len();
    (has_only_users && group.users.values().all(|other| *other == Some(user))).then_some(group)
}

/// The matching subscriptions of the sessions that read one of these streams. The search visits no other subscription.
fn subscriptions_of_readers(cx: &Apply<'_>, message: &Message, streams: &[Box<str>]) -> Vec<(SessionId, QoS)> {
    if streams.is_empty() {
        return Vec::new();
    }
    let publisher = cx.index.clients.get(&message.publisher).copied();
    // `Matches` leaves out what the readers get through filters without a stream.
    let unstreamed = cx.index.routes.matches(&message.topic, || publisher).route.recipients;
    let all_readers = || streams.iter().filter_map(|filter| Some((filter, cx.index.readers.get(filter)?)));
    let is_reader = |id: SessionId| all_readers().any(|(_, readers)| readers.contains(id));
    let of_readers = unstreamed.into_iter().filter(|recipient| is_reader(recipient.session));
    let mut found: Vec<_> = of_readers.map(|recipient| (recipient.session, recipient.qos)).collect();
    for (filter, readers) in all_readers() {
        let key = crate::SubscriptionKey { filter: filter.clone(), share: None };
        for session in readers.online.iter().chain(&readers.offline).filter_map(|id| cx.data.sessions.get(id)) {
            let options = session.subscriptions.get(&key);
            let options = options.filter(|options| !options.no_local || publisher != Some(session.id));
            found.extend(options.map(|options| (session.id, options.qos)));
        }
    }
    found
}
