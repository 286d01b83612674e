//! The nodes that lack acknowledged messages for their clean sessions.
//!
//! A node that stops waiting for another one records that in the session log. If those messages are then lost, the other
//! node closes its clean subscribers, because the end of the connection is the only way to tell a clean session of a gap.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_core::Lag;
use ciqadamq_os::ticks::sleep_to_tick;
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Feature, LagReport, Millis, NodeId, Operation, State};
use rmqtt::types::{QoS, Subscribe};
use tracing::{debug, warn};

use crate::base::close::Close;
use crate::base::env::Env;
use crate::replica::Replica;
use crate::sessions::Sessions;
use crate::sessions::session::{self, Session};

const TICK: Duration = Duration::from_millis(100);

/// Implements [`ciqadamq_core::FrameHandler::record_lag`].
pub(crate) async fn record_lag(env: &Env, replica: &Replica, node: NodeId, lag: Lag) -> bool {
    // Publishers must not stop for a stalled node during an upgrade, although the log cannot take the record yet.
    if !replica.has(Feature::LagReports) {
        return true;
    }
    let acks_without_quorum = env.settings().acks_without_quorum;
    if acks_without_quorum && replica.is_cut_off() {
        return true;
    }
    // A node that is marked down has no sessions to close, so its absence causes only one entry.
    let is_redundant = |state: &State| {
        state.is_behind(node, env.scx().node.id()) && state.live_processes().all(|process| process.node != node)
    };
    let is_leased = replica.log.availability() == Availability::Leased;
    if lag.is_behind && lag.missed_age.is_some() && is_leased && replica.read(is_redundant) {
        return true;
    }
    let now = replica.log.now();
    let missed_until = lag.missed_age.map(|age| now.saturating_sub(age.as_millis().try_into().unwrap_or(Millis::MAX)));
    let report = LagReport { node, is_behind: lag.is_behind, missed_until };
    let committed = async { replica.operate(Operation::ReportLag(report)).await?.done().await }.await;
    committed.inspect_err(|failure| debug!(node, %failure, "the lag of a node was not recorded")).is_ok()
        || acks_without_quorum
}

/// Closes the clean sessions that may have missed an acknowledged message. Runs until it is cancelled.
pub(crate) async fn close_sessions_with_gaps(sessions: Arc<Sessions>) {
    let replica = sessions.replica();
    let mut handled = None;
    loop {
        let missed_until = replica.read(|state| state.missed_until(replica.log.process().node));
        if let Some(time) = missed_until.filter(|_| missed_until != handled) {
            close_connected_by(&sessions, time).await;
        }
        handled = missed_until;
        sleep_to_tick(TICK).await;
    }
}

async fn close_connected_by(sessions: &Sessions, time: Millis) {
    let mut count = 0;
    for session in sessions.table().all().filter(|session| !session.is_persistent) {
        let was_connected = |state: &State| session.logged(state).is_some_and(|logged| logged.since <= time);
        if sessions.replica().read(was_connected) && reads_acknowledged_messages(&session).await {
            session.mailbox.request_close(Close::missed_messages());
            count += 1;
        }
        tokio::task::consume_budget().await;
    }
    if count > 0 {
        warn!(count, "clean sessions closed: another node could not deliver messages that it had acknowledged");
    }
}

/// Whether a clean session gets QoS 1 or 2 messages outside the log. The topics of the lost messages are not known.
async fn reads_acknowledged_messages(session: &Session) -> bool {
    let is_direct = |own: &Subscribe| own.opts.qos() != QoS::AtMostOnce && own.opts.shared_group().is_none();
    session::list(&session.engine).await.iter().any(is_direct)
}
