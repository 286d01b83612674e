//! Stores one message for the recipients of one or more topics. All of them get it, or it is refused.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::input::{is_from_user, yielding_queues};
use super::list::WaitingCopies;
use super::obstacles::{Missed, abandoned_queues, check_recipients, set_sender};
use super::recipients::are_all_online;
use super::{fan_out, has_own_expiry, session_expiry_secs, store_message};
use crate::amqp::Entering;
use crate::apply::{Apply, Outcome};
use crate::store::{Demand, Quota, Room};
use crate::types::after;
use crate::{
    Blob, Delivery, DiscardCause, Matches, Message, Millis, PayloadId, QoS, Refusal, Reply, Retain, ShareId, Usage,
    amqp, events, retained, sessions, store, streams,
};

/// A message on its way to the recipients of one topic.
pub(super) struct Leg<'a> {
    pub(super) message: &'a Message,
    pub(super) matches: Matches,
    pub(super) entering: Entering<'a>,
    /// The user whose topic this is, if the message has a list.
    pub(super) userid: Option<Arc<str>>,
    /// Whether that user gets a push event, because none of its devices gets the message.
    pub(super) is_unreached: bool,
    /// See [`crate::ListedUser::is_reached_directly`].
    pub(super) is_reached_directly: bool,
    /// The queues without a consumer that were taken out of `matches`.
    pub(super) missed: Missed,
    /// The Retained Message that this one replaces. It is set only while there are replays.
    pub(super) replaced: Option<PayloadId>,
}

impl<'a> Leg<'a> {
    pub(super) fn new(message: &'a Message, matches: Matches, entering: Entering<'a>) -> Self {
        Self {
            message,
            matches,
            entering,
            userid: None,
            is_unreached: false,
            is_reached_directly: false,
            missed: Missed::new(),
            replaced: None,
        }
    }

    fn miss(&mut self, queues: Missed) {
        if !queues.is_empty() {
            let missed = BTreeSet::from_iter(queues);
            self.matches.remove_queues(&missed);
            self.missed.extend(missed);
        }
    }
}

/// The legs differ only in their topics and recipients. Only the backend sends a message with several.
pub(super) fn distribute(cx: &mut Apply<'_>, quota: Quota, stub: Option<&Blob>, legs: &mut [Leg<'_>]) -> Outcome {
    let Some(&Leg { message, entering, ref matches, .. }) = legs.first() else { return Err(Refusal::Invalid) };
    let count = legs.iter().map(|leg| leg.matches.count()).sum();
    if count == 0 && !matches!(message.retain, Retain::Set { .. }) && !legs.iter().any(|leg| leg.is_unreached) {
        return Ok(Reply::Published(0));
    }
    let is_from_user = is_from_user(cx, message, quota);
    if is_from_user && message.qos != QoS::AtMostOnce {
        sessions::protect_recipients(cx, &matches.route);
    }
    set_sender(cx, message, matches, quota);
    for leg in legs.iter_mut() {
        leg.miss(yielding_queues(cx, &leg.message.topic, &leg.matches, leg.entering, is_from_user, quota));
    }
    if entering.is_refusable {
        check_legs(cx, quota, legs)?;
        // The limit that has not refused it must not drop a copy either.
        cx.sender.iter_mut().for_each(|sender| sender.is_over_quota = false);
    }
    retained::check_retained(cx, message, quota)?;
    let absent_users = events::absent_users(cx, message, &legs[0].matches);
    let stub_usage = stub.map(|stub| Usage::of(stub.0.len() as u32)).unwrap_or_default();
    let copied_usage = Usage::new(absent_users.len() as u64, absent_users.len() as u64 * u64::from(message.size.get()));
    let further = stub_usage + copied_usage;
    if let Err(refusal) = admit_legs(cx, quota, further, legs) {
        let waiting = WaitingCopies::take(cx, legs).ok_or(refusal)?;
        store::admit(cx, &demand(cx, quota, further, legs))?;
        waiting.trace(cx);
    }

    // The queues must decide as the checks above did, or an accepted message would be dropped.
    let admitted = cx.data.rules.fixes_room_at_admission.then(|| store::room(cx, quota));
    let mut delivery = store_message(cx, message, after(cx.now, session_expiry_secs(cx, message)));
    delivery.is_fanout = legs.len() > 1 || cx.data.rules.marks_fanout && cx.data.settings.is_fanout(&message.topic);
    if matches!(message.retain, Retain::Set { .. }) && !cx.data.replays.is_empty() {
        legs[0].replaced = cx.data.retained.get(&*message.topic).map(|retained| retained.delivery.payload);
    }
    retained::retain(cx, message, &delivery, cx.now);
    let room = admitted.unwrap_or_else(|| store::room(cx, quota));
    let room = if entering.is_refusable { room.without_refusals() } else { room };
    for leg in legs {
        match leg.userid.take() {
            Some(userid) => deliver(cx, leg, stub, &delivery.clone().with_userid(Some(userid)), &room),
            None => deliver(cx, leg, stub, &delivery, &room),
        }
    }
    cx.out.unused.push(delivery.payload);
    events::publish_offline_events(cx, absent_users, message);
    Ok(Reply::Published(count))
}

fn check_legs(cx: &mut Apply<'_>, quota: Quota, legs: &mut [Leg<'_>]) -> Result<(), Refusal> {
    // A queue with a wildcard gets one copy from each leg.
    let mut copies = BTreeMap::<ShareId, u64>::new();
    if legs.len() > 1 {
        legs.iter().flat_map(|leg| &leg.matches.queues).for_each(|id| *copies.entry(*id).or_default() += 1);
    }
    for leg in legs {
        let copies_in = |id| copies.get(&id).copied().unwrap_or(1);
        let missed = check_recipients(cx, leg.message, &leg.matches, quota, leg.entering, copies_in)?;
        leg.miss(missed);
    }
    Ok(())
}

/// A full store may have room for the message without the copies that abandoned queues would keep.
fn admit_legs(cx: &mut Apply<'_>, quota: Quota, further: Usage, legs: &mut [Leg<'_>]) -> Result<(), Refusal> {
    let refusal = match store::admit(cx, &demand(cx, quota, further, legs)) {
        Ok(()) => return Ok(()),
        Err(refusal) => refusal,
    };
    let mut has_changed = false;
    for leg in legs.iter_mut() {
        let abandoned = abandoned_queues(cx, &leg.matches);
        has_changed |= !abandoned.is_empty();
        leg.miss(abandoned);
    }
    if has_changed { store::admit(cx, &demand(cx, quota, further, legs)) } else { Err(refusal) }
}

/// `further` is what is stored beside the message.
fn demand(cx: &Apply<'_>, quota: Quota, further: Usage, legs: &[Leg<'_>]) -> Demand {
    let message = legs[0].message;
    let mut demand = Demand { qos: message.qos, ..Demand::new(Usage::of(message.size.get()) + further, quota) };
    if !cx.data.rules.charges_copies {
        return demand;
    }
    let is_retained = matches!(message.retain, Retain::Set { .. });
    let mut copies: usize = legs.iter().map(|leg| leg.matches.copies()).sum();
    copies += usize::from(is_retained && cx.data.rules.counts_retained_copy);
    demand.usage += Usage::of_copies(copies.saturating_sub(1) as u64);
    if let Quota::Delayed { size } = quota {
        demand.usage = Usage { messages: 0, ..demand.usage.zip(Usage::of(size), u64::saturating_sub) };
    }
    let is_brief = |leg: &Leg<'_>| !leg.is_unreached && are_all_online(cx, &leg.matches, message.qos);
    demand.is_for_online = cx.data.rules.has_online_reserve && !is_retained && legs.iter().all(is_brief);
    demand
}

fn deliver(cx: &mut Apply<'_>, leg: &mut Leg<'_>, stub: Option<&Blob>, delivery: &Delivery, room: &Room) {
    let message = leg.message;
    events::await_acknowledgements(cx, message, stub, delivery, &leg.matches, leg.entering.events);
    if leg.is_unreached {
        events::push_without_session(cx, message, delivery);
    }
    let Matches { route, streams, queues, .. } = &mut leg.matches;
    let for_groups = (!route.shares.is_empty()).then(|| sessions::with_affinity(cx, delivery, message));
    let own_expiry = if has_own_expiry(cx, message) { after(cx.now, message.expiry_secs) } else { Millis::MAX };
    if let Some(shared) = &for_groups {
        route.shares.retain(|id| {
            let member = message.members.iter().find(|(share, _)| share == id);
            member.is_none_or(|(_, member)| {
                let copy = sessions::copy_for_group(cx, *id, shared, own_expiry);
                !sessions::assign(cx, *id, *member, &copy, room)
            })
        });
    }
    fan_out(cx, delivery, for_groups.as_ref(), own_expiry, (&message.topic, route), leg.replaced, room);
    if !queues.is_empty() {
        amqp::enqueue_all(cx, queues, delivery, &message.topic, leg.entering, room);
    }
    streams::append(cx, streams, message, delivery, room);
    leg.missed.iter().for_each(|id| sessions::trace_missed(cx, *id, DiscardCause::Abandoned, message.qos));
}
