//! Turns a declared group into a work queue, and back.

use ciqadamq_core::{WorkFailure, WorkSettings};

use super::{adoption, append};
use crate::apply::Apply;
use crate::sessions::declared::{return_waiting, set_declaration};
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

fn create(cx: &mut Apply<'_>, id: ShareId, settings: WorkSettings) {
    let online = cx.data.shares.get(&id).map(|group| group.online.clone()).unwrap_or_default();
    online.iter().for_each(|member| return_waiting(cx, *member, id));
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    group.work.insert(Box::default()).scheduler.configure(settings);
    group.pins.clear();
    online.iter().for_each(|member| group.schedule_member(*member));
    adoption::begin(cx, id);
}
