//! Fires OfflineMessage for the subscribers of streams, a page at a time.

use std::sync::Arc;

use ciqadamq_session_state::SessionId;
use tokio::task::yield_now;

use crate::base::env::{Env, guarded};
use crate::replica::streams::Broadcast;
use crate::replica::view::View;
use crate::sessions::Sessions;

/// Subscribers that are copied under one lock.
const PAGE: usize = 256;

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
