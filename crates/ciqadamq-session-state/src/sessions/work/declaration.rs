//! Turns a declared group into a work queue, and back.

use std::sync::Arc;

use ciqadamq_core::{WorkFailure, WorkSettings};

use super::{append, forget, order_of, scheduler, with_place};
use crate::apply::Apply;
use crate::queue::Job;
use crate::sessions::declared::{return_waiting, set_declaration};
use crate::types::UniqueId;
use crate::{Delivery, GroupDeclaration, QoS, SessionId, ShareId, SubscriptionKey, store};

/// With `None`, the group's failing and parked messages become ordinary ones.
pub(in crate::sessions) fn configure(cx: &mut Apply<'_>, id: ShareId, settings: Option<WorkSettings>) {
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    match (settings, &mut group.work) {
        (None, work) => *work = None,
        (Some(settings), Some(work)) => work.scheduler.configure(settings),
        (Some(settings), None) => create(cx, id, settings),
    }
}

/// Declares the work queue of a backup, and appends some of its messages.
pub(crate) fn restore_work(
    cx: &mut Apply<'_>,
    key: &SubscriptionKey,
    (declaration, settings): (GroupDeclaration, WorkSettings),
    messages: Vec<(Delivery, Option<WorkFailure>)>,
) {
    let id = set_declaration(cx, key, declaration);
    configure(cx, id, Some(settings));
    for (delivery, parked) in messages {
        cx.index.payloads.hold(delivery.payload, delivery.size);
        append(cx, id, delivery, parked);
    }
}

/// Gives lanes and places to the newest messages that lack them, within the budget. Returns whether all have them.
pub(super) fn adopt(cx: &mut Apply<'_>, id: ShareId) -> bool {
    let Some(group) = cx.data.shares.get(&id) else { return true };
    let Some(before) = group.work.as_ref().and_then(|work| work.adopts_before) else { return true };
    let end = group.backlog.items().position_for(order_of(before));
    let start = end.saturating_sub(cx.budget);
    let old: Vec<_> = group.backlog.items().iter_from(start).take(end - start).collect();
    let first = before - old.len() as u64;
    cx.spend(old.len());
    let new: Vec<_> =
        old.into_iter().zip(first..).map(|(delivery, place)| adopt_one(cx, id, delivery, place)).collect();
    if let Some(group) = cx.data.shares.edit().get_mut(&id)
        && let Some(work) = &mut group.work
    {
        group.backlog.relabel(start, new);
        work.adopts_before = (start > 0).then_some(first);
    }
    start == 0
}

/// The state cannot read a message, but knows the sender of one that counts against a quota.
fn adopt_one(cx: &mut Apply<'_>, id: ShareId, mut delivery: Delivery, place: u64) -> Delivery {
    let is_plain = delivery.job().is_none() && delivery.event().is_none();
    let sender = cx.data.input.sender_in(id, &delivery).filter(|_| is_plain);
    let job =
        sender.map(|(lane, userid)| Job { lane, sender: Some(Arc::from(userid)), is_charged: true, ..Job::default() });
    store::forget_input(cx, id, &delivery);
    if job.is_some() {
        delivery = delivery.with_job(job);
    } else {
        // A member may have returned it since the declaration.
        forget(cx, id, &delivery);
    }
    let delivery = with_place(delivery, UniqueId { boot: cx.leader.boot, serial: place });
    store::charge_job(cx, id, &delivery);
    if let Some((job, scheduler)) = delivery.job().zip(scheduler(cx.data, id)) {
        scheduler.add(job.lane, place);
    }
    delivery
}

fn create(cx: &mut Apply<'_>, id: ShareId, settings: WorkSettings) {
    let online = cx.data.shares.get(&id).map(|group| group.online.clone()).unwrap_or_default();
    online.iter().for_each(|member| return_waiting(cx, *member, id));
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    group.work.insert(Box::default()).scheduler.configure(settings);
    group.pins.clear();
    online.iter().for_each(|member| group.schedule_member(*member));
    let waiting = group.backlog.items().len();
    let held: usize = online.iter().map(|member| adopt_window(cx, id, *member)).sum();

    // These places are reserved, so that new messages come behind the adopted ones.
    cx.data.last_id += (waiting + held) as u64;
    let before = cx.data.next_id();
    if let Some(work) = cx.data.shares.edit().get_mut(&id).and_then(|group| group.work.as_mut()) {
        work.adopts_before = Some(before);
    }
}

/// Returns the number of the group's QoS 1 messages that a member holds. A QoS 2 exchange must end as it has begun.
fn adopt_window(cx: &mut Apply<'_>, id: ShareId, member: SessionId) -> usize {
    let data = &mut *cx.data;
    let Some(session) = data.sessions.edit().get_mut(&member) else { return 0 };
    let mut held = Vec::new();
    session.window.relabel(|delivery| {
        if delivery.qos == QoS::AtLeastOnce && delivery.source().is_some_and(|source| source.share == id) {
            data.last_id += 1;
            *delivery = with_place(std::mem::take(delivery), UniqueId { boot: cx.leader.boot, serial: data.last_id });
            held.extend(delivery.job().map(|job| (job.lane, job.place)));
        }
    });
    if let Some(scheduler) = scheduler(data, id) {
        held.iter().for_each(|&(lane, place)| scheduler.add_held(member, lane, place, cx.now));
    }
    held.len()
}
