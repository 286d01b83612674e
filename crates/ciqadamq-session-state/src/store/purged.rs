//! Frees the messages of purged queues, over as many entries as that needs.

use std::collections::BTreeSet;

use crate::PayloadId;
use crate::apply::Apply;
use crate::queue::Backlog;

/// Takes over the references of a backlog that is not empty.
pub(crate) fn release_later(cx: &mut Apply<'_>, backlog: Backlog) {
    debug_assert!(!backlog.items().is_empty());
    cx.data.purged.edit().push_back(backlog);
}

/// Frees purged messages, until the entry's budget is spent.
pub(crate) fn release_purged(cx: &mut Apply<'_>) {
    while cx.budgets.releases > 0 && release_one_purged(cx) {
        cx.budgets.releases -= 1;
    }
}

/// Frees one purged message. Returns whether there was one.
pub(super) fn release_one_purged(cx: &mut Apply<'_>) -> bool {
    let Some(backlog) = cx.data.purged.edit().front_mut() else { return false };
    cx.out.unused.extend(backlog.pop().map(|delivery| delivery.payload));
    if backlog.items().is_empty() {
        cx.data.purged.edit().pop_front();
    }
    true
}

pub(crate) fn drop_unreadable_purged(cx: &mut Apply<'_>, lost: &BTreeSet<PayloadId>) {
    for backlog in cx.data.purged.edit() {
        let dropped = backlog.extract(|delivery| lost.contains(&delivery.payload));
        cx.out.unused.extend(dropped.iter().map(|delivery| delivery.payload));
    }
    cx.data.purged.edit().retain(|backlog| !backlog.items().is_empty());
}
