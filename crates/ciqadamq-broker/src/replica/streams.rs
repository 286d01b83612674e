//! Counts what happens in streams, and collects their broadcasts for the hooks.

use ciqadamq_session_log::SessionLog;
use ciqadamq_session_state::{Discard, DropReason, EndReason, State, StreamNotice};

use crate::base::limits::holder::Holder;
use crate::base::metrics::Metrics;
use crate::replica::content::Stored;

/// A message that was queued in the streams of these filters.
pub(crate) struct Broadcast(pub(crate) Vec<Box<str>>, pub(crate) Stored);

/// Counts the dropped messages as their hooks would, and returns the newly queued broadcasts. The caller holds the
/// state's lock.
pub(crate) fn digest(notices: Vec<StreamNotice>, state: &State, log: &SessionLog, metrics: &Metrics) -> Vec<Broadcast> {
    let mut queued = Vec::new();
    for notice in notices {
        match notice {
            StreamNotice::Queued(filters, delivery) => queued.push(Broadcast(filters, Stored::new(log, delivery))),
            StreamNotice::Dropped(count, DropReason::Expired) => {
                metrics.expired_in_store.inc_by(count);
                metrics.expired.inc_by(count);
            }
            StreamNotice::Dropped(count, DropReason::QueueFull) => metrics.count_dropped("queue_full", count),
            StreamNotice::Dropped(count, DropReason::Ended) => {
                metrics.undeliverable.inc_by(count);
                metrics.count_dropped("session_ended", count);
            }
            StreamNotice::Ended(count, EndReason::Expired | EndReason::Evicted) => {
                metrics.count_dropped("session_expired", count);
            }
            StreamNotice::Ended(count, _) => metrics.count_dropped("session_ended", count),
            StreamNotice::Discarded(discard) => metrics.discards.note_discard(state, &discard),
            StreamNotice::BackendEnded(Discard { holder, name, cause, count, .. }) => {
                metrics.discards.note_backend_loss(&Holder::new(holder, &name), cause.as_str(), count)
            }
            StreamNotice::Refused(_, limit) => {
                metrics.discards.note_refusal(state, &Holder::new(limit.holder, &limit.name), limit.cause)
            }
            _ => {}
        }
    }
    queued
}
