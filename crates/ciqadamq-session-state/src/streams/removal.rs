//! Removes messages from streams, and remembers those that readers have missed.

use std::ops::Bound::{Excluded, Unbounded};

use super::lane::{Lane, Removed};
use super::reading::{change_stream, request_round};
use super::stream::{Stream, StreamLoss};
use crate::apply::{Apply, Output, cause_of};
use crate::gaps::Gap;
use crate::{Delivery, DropReason, HolderKind, LossReason, PayloadId, SessionId, StreamNotice};

pub(crate) fn expire_stream(cx: &mut Apply<'_>, filter: &str) {
    let Some(stream) = cx.data.streams.edit().by_filter.get_mut(filter) else { return };
    for lane in &mut stream.lanes {
        discard_removed(&mut cx.out, filter, lane.expire(cx.now), LossReason::Expired);
    }
    change_stream(cx, filter, |_| {});
}

/// Removes the messages of all streams that meet a condition. They are not counted as dropped.
pub(crate) fn extract_from_streams(cx: &mut Apply<'_>, condition: impl Fn(PayloadId) -> bool) {
    let mut removed = Vec::new();
    for filter in cx.index.readers.keys().cloned().collect::<Vec<_>>() {
        let earlier = removed.len();
        change_stream(cx, &filter, |lane| removed.extend(lane.extract(|delivery| condition(delivery.payload))));
        removed[earlier..].iter().for_each(|removed| note_gap(&mut cx.out, &filter, removed));
    }
    cx.out.unused.extend(removed.iter().map(|removed| removed.delivery.payload));
}

pub(super) fn discard_removed(
    out: &mut Output,
    filter: &str,
    all: impl IntoIterator<Item = Removed>,
    loss: LossReason,
) {
    let reason = if loss == LossReason::Expired { DropReason::Expired } else { DropReason::QueueFull };
    for removed in all {
        note_gap(out, filter, &removed);
        let Removed { delivery: Delivery { payload, qos, .. }, unread_by } = removed;
        out.unused.push(payload);
        if unread_by == 0 {
            continue;
        }
        out.notify(StreamNotice::Dropped(unread_by, reason));
        out.trace(HolderKind::Stream, filter, cause_of(Some(loss)), unread_by);
        out.dropped.extend((out.rules.traces_discards && reason == DropReason::QueueFull).then_some(payload));
        if let Some(losses) = &mut out.losses {
            losses.of_stream(filter, qos, payload, loss);
        }
    }
}

/// Drops the oldest message of a lane for a full store. Without a lane, QoS 0 messages go first.
pub(crate) fn evict_from_stream(cx: &mut Apply<'_>, filter: &str, lane: Option<usize>) {
    let Some(Stream { lanes, .. }) = cx.data.streams.edit().by_filter.get_mut(filter) else { return };
    let removed = match lane {
        Some(at) => lanes[at].pop(),
        None => lanes.iter_mut().find_map(Lane::pop),
    };
    discard_removed(&mut cx.out, filter, removed, LossReason::StoreFull);
    change_stream(cx, filter, |_| {});
}

/// Notes that a stream has dropped an unread message. Returns whether the stream still exists.
pub(crate) fn record_loss(cx: &mut Apply<'_>, filter: &str, payload: PayloadId, reason: LossReason) -> bool {
    let last_id = cx.data.last_id;
    let Some(stream) = cx.data.streams.edit().by_filter.get_mut(filter) else { return false };
    let (newest, checked) = stream.loss.map(|loss| (loss.payload, loss.checked)).unwrap_or_default();
    stream.loss = Some(StreamLoss { payload: newest.max(payload), last_id, reason, checked });
    request_round(cx, filter);
    true
}

/// The next offline reader that may have missed a dropped message. Each is returned once.
pub(crate) fn next_unchecked_reader(cx: &mut Apply<'_>, filter: &str) -> Option<SessionId> {
    let loss = cx.data.streams.by_filter.get(filter)?.loss?;
    let mut later = cx.index.readers.get(filter)?.by_cursor.range((Excluded(loss.checked), Unbounded));
    let checked = later.next().copied().filter(|(cursor, _)| *cursor < loss.payload)?;
    cx.data.streams.edit().by_filter.get_mut(filter)?.loss = Some(StreamLoss { checked, ..loss });
    Some(checked.1)
}

fn note_gap(out: &mut Output, filter: &str, Removed { delivery, unread_by }: &Removed) {
    if let Some(gaps) = out.gaps.as_mut().filter(|_| *unread_by > 0 && delivery.leaves_gap(out.now)) {
        gaps.push(Gap::Stream(filter.into(), delivery.payload));
    }
}
