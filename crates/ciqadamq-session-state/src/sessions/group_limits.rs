//! The length and the age of a declared group, and the expiry of its messages.

use super::discards::discard_shared;
use super::work::take_excess;
use crate::apply::Apply;
use crate::queue::Backlog;
use crate::types::after;
use crate::{Delivery, DiscardCause, GroupDeclaration, Millis, ShareId};

/// A message as it enters one group. `own_expiry` is the time at which its publisher lets it expire.
pub(crate) fn copy_for_group(cx: &Apply<'_>, id: ShareId, delivery: &Delivery, own_expiry: Millis) -> Delivery {
    let mut copy = delivery.clone();
    let Some(group) = cx.data.shares.get(&id) else { return copy };
    if group.is_input_queue {
        copy.expires_at = own_expiry;
    } else if let Some(declaration) = group.declaration {
        let expires_at = if declaration.is_durable { own_expiry } else { delivery.expires_at };
        copy.expires_at = expires_at.min(after(cx.now, lifetime_secs(declaration)));
    }
    copy
}

/// Drops the messages beyond the declared length, within the budget. The group's timer continues the work.
pub(super) fn trim_group(cx: &mut Apply<'_>, id: ShareId) {
    let excess = cx.data.shares.get(&id).map_or(0, |group| group.excess());
    // One message costs nothing, so that each new one displaces an old one.
    let Some(work) = excess.checked_sub(1).map(|further| further.min(cx.budget)) else { return };
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    let dropped: Vec<_> = (0..=work).filter_map(|_| take_excess(group)).collect();
    cx.spend(work);
    // The push events and receipts of these messages are for other groups, and must stay there.
    let with_events = cx.out.dropped.len();
    discard_shared(cx, id, dropped, DiscardCause::DeclaredLength);
    cx.out.dropped.truncate(with_events);
}

/// Applies a new declaration to the messages that a group and its members hold. This visits all of them.
///
/// The state knows only when a message expires, and not why. A longer lifetime therefore starts now, and the driver
/// applies the message's own expiry at its delivery.
pub(super) fn renew_waiting(cx: &mut Apply<'_>, id: ShareId, earlier: Option<GroupDeclaration>, new: GroupDeclaration) {
    let was_durable = earlier.is_some_and(|earlier| earlier.is_durable);
    let earlier_secs = earlier.map_or(u32::MAX, lifetime_secs);
    let new_secs = lifetime_secs(new);
    let is_longer = new.is_durable && (!was_durable || new_secs > earlier_secs);
    if !is_longer && new_secs >= earlier_secs {
        return;
    }
    let deadline = after(cx.now, new_secs);
    let renewed = |expires_at: Millis| if is_longer { deadline } else { expires_at.min(deadline) };
    let Some(group) = cx.data.shares.edit().get_mut(&id) else { return };
    group.backlog.change_expiry(renewed);
    let is_of_group = |delivery: &Delivery| delivery.source().is_some_and(|source| source.share == id);
    let of_member =
        |delivery: &Delivery| if is_of_group(delivery) { renewed(delivery.expires_at) } else { delivery.expires_at };
    for member in group.members.keys() {
        if let Some(session) = cx.data.sessions.edit().get_mut(member) {
            set_expiry(&mut session.backlog, of_member);
            session.window.relabel(|delivery| delivery.expires_at = of_member(delivery));
        }
    }
}

/// The declared age as an interval, in which `u32::MAX` means no limit.
fn lifetime_secs(declaration: GroupDeclaration) -> u32 {
    declaration.age_max_secs.map_or(u32::MAX, Into::into)
}

pub(super) fn set_expiry(backlog: &mut Backlog, expiry_of: impl Fn(&Delivery) -> Millis) {
    for mut delivery in std::mem::take(backlog).items().iter() {
        delivery.expires_at = expiry_of(&delivery);
        backlog.insert(backlog.items().len(), delivery);
    }
}
