//! Counts what happens in streams, and fires OfflineMessage for their subscribers a page at a time.

use std::sync::Arc;

use ciqadamq_session_log::SessionLog;
use ciqadamq_session_state::{DropReason, EndReason, SessionId, State, StreamNotice};
use tokio::task::yield_now;

use crate::base::env::{Env, guarded};
use crate::base::limits::holder::Holder;
use crate::base::metrics::Metrics;
use crate::replica::content::Stored;
use crate::sessions::Sessions;
use crate::sessions::view::View;

/// Subscribers that are copied under one lock.
const PAGE: usize = 256;

/// A message that was queued in the streams of these filters.
pub(crate) struct Broadcast(Vec<Box<str>>, Stored);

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
            StreamNotice::Dropped(count, _) => metrics.count_dropped("queue_full", count),
            StreamNotice::Ended(count, EndReason::Expired | EndReason::Evicted) => {
                metrics.count_dropped("session_expired", count);
            }
            StreamNotice::Ended(count, _) => metrics.count_dropped("session_ended", count),
            StreamNotice::Discarded(discard) => metrics.discards.note_discard(state, &discard),
            StreamNotice::Refused(_, limit) => {
                metrics.discards.note_refusal(state, &Holder::new(limit.holder, &limit.name), limit.cause)
            }
            _ => {}
        }
    }
    queued
}

/// Fires OfflineMessage for each broadcast, until it is cancelled. This needs a task of its own, because one broadcast
/// can take seconds.
pub(crate) async fn fire_offline_hooks(env: Arc<Env>, sessions: Arc<Sessions>) {
    loop {
        for broadcast in sessions.replica().broadcasts.take().await {
            guarded(fire(&env, &sessions, &broadcast)).await;
            sessions.replica().broadcasts.done(1);
        }
    }
}

async fn fire(env: &Env, sessions: &Sessions, Broadcast(filters, stored): &Broadcast) {
    let (from, publish) = sessions.contents().for_hooks(stored).await;
    let mut after = Some(SessionId(0));
    while let Some(last) = after {
        let views: Vec<View> = sessions.replica().read(|state| {
            let page = state.offline_readers(filters, last, PAGE);
            after = page.last().map(|session| session.handle().session);
            // A session with a later epoch has connected or subscribed since the message was published.
            let waiting = page.into_iter().filter(|session| session.handle().epoch.0 < stored.delivery.payload.0);
            waiting
                .filter(|session| !session.recipients(&publish.topic, &from.client_id).is_empty())
                .map(View::brief)
                .collect()
        });
        for engine in views.iter().filter_map(|view| sessions.engine_of(view)) {
            env.scx().extends.hook_mgr().hook(engine).offline_message(from.clone(), &publish).await;
        }
        yield_now().await;
    }
}
