//! Turns a declared group into a work queue, and back.

use ciqadamq_core::{WorkFailure, WorkSettings};

use super::{adoption, append};
use crate::apply::Apply;
use crate::sessions::Share;
use crate::sessions::declared::{return_waiting, set_declaration};
use crate::state::Data;
use crate::{Delivery, GroupDeclaration, ShareId, SubscriptionKey};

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

/// Adapts the existing work queues to `Rules::judges_members`.
pub(crate) fn begin_judging(cx: &mut Apply<'_>) {
    let queues = cx.data.shares.iter().filter(|(_, group)| group.work.is_some());
    for id in queues.map(|(id, _)| *id).collect::<Vec<_>>() {
        begin_judging_in(cx, id);
    }
}

fn create(cx: &mut Apply<'_>, id: ShareId, settings: WorkSettings) {
    let online = cx.data.shares.get(&id).map(|group| group.online.clone()).unwrap_or_default();
    online.iter().for_each(|member| return_waiting(cx, *member, id));
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    group.work.insert(Box::default()).scheduler.configure(settings);
    group.pins.clear();
    online.iter().for_each(|member| group.schedule_member(*member));
    if cx.data.rules.judges_members {
        begin_judging_in(cx, id);
    }
    adoption::begin(cx, id);
}

fn begin_judging_in(cx: &mut Apply<'_>, id: ShareId) {
    let Data { sessions, shares, .. } = &mut *cx.data;
    let Some(Share { work: Some(work), online, .. }) = shares.edit().get_mut(&id) else { return };
    work.scheduler.begin_judging();
    for member in online.iter().filter_map(|member| sessions.get(member)) {
        work.scheduler.introduce(member.id, &member.client_id);
    }
}
