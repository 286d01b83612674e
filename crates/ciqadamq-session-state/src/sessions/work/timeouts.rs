//! The time that a member has for a message, and the members that keep failing.

use ciqadamq_core::FailureReason;

use super::scheduler;
use crate::apply::Apply;
use crate::sessions::lifecycle::{check_deadlines, close_overdue};
use crate::{Delivery, Millis, Session, SessionId, ShareId, State, StreamNotice};

/// A member of a work queue whose attempts have failed since its latest success, also over several connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailingMember<'a> {
    /// The Client Identifier of its latest failure.
    pub client_id: &'a str,
    /// The number of failures. Those of messages that have failed on another member do not count.
    pub failures: u32,
    /// The timeouts among them.
    pub timeouts: u32,
    /// The reason of the latest.
    pub reason: FailureReason,
    /// The time of the latest.
    pub last_at: Millis,
    /// Whether the queue throttles it, while another member succeeds.
    pub is_broken: bool,
    /// It may have another Client Identifier now.
    pub is_connected: bool,
}

impl State {
    /// There are none before cluster version 9, and none in the queue of a reader inside the broker.
    pub fn failing_members(&self, id: ShareId) -> impl Iterator<Item = FailingMember<'_>> {
        let work = self.data.shares.get(&id).and_then(|group| group.work.as_ref());
        work.into_iter().flat_map(|work| work.scheduler.failing_members()).map(|member| FailingMember {
            client_id: member.client_id,
            failures: member.streak.failures,
            timeouts: member.streak.timeouts,
            reason: member.streak.reason,
            last_at: member.streak.last_at,
            is_broken: member.is_broken,
            is_connected: member.is_connected,
        })
    }
}

/// Disconnects the members that have not acknowledged in time.
pub(in crate::sessions) fn disconnect_overdue(cx: &mut Apply<'_>, id: ShareId) {
    for member in scheduler(cx.data, id).map(|scheduler| scheduler.overdue(cx.now)).unwrap_or_default() {
        let session = cx.data.sessions.get(&member);
        let oldest = session.and_then(|session| held_work(cx, session).next());
        if cx.data.rules.awaits_older_work && oldest.is_some_and(|(_, queue)| queue != id) {
            // The other queue's time runs, so a member that hangs is disconnected all the same.
            scheduler(cx.data, id).into_iter().for_each(|scheduler| scheduler.extend_time(member, cx.now));
            continue;
        }
        let connection = session.and_then(Session::connection);
        cx.out
            .stream_notices
            .extend(connection.map(|(process, connection)| (process, StreamNotice::Overdue(connection))));
        close_overdue(cx, member);
        check_deadlines(cx, member);
    }
}

/// Call it when a member has finished a work queue's message, with the lowest such position in its window.
///
/// A member that handles its messages in turn can only now begin with its oldest one, which may be from another queue.
pub(in crate::sessions) fn note_progress(cx: &mut Apply<'_>, member: SessionId, finished: Option<u64>) {
    let Some(finished) = finished.filter(|_| cx.data.rules.awaits_older_work) else { return };
    let session = cx.data.sessions.get(&member).filter(|session| session.shares.len() > 1);
    let oldest = session.and_then(|session| held_work(cx, session).next());
    if let Some((_, queue)) = oldest.filter(|(position, _)| *position > finished) {
        scheduler(cx.data, queue).into_iter().for_each(|scheduler| scheduler.extend_time(member, cx.now));
    }
}

/// The positions and the queues of the messages that a member holds from work queues, oldest first.
fn held_work<'a>(cx: &'a Apply<'_>, member: &'a Session) -> impl Iterator<Item = (u64, ShareId)> {
    let is_work_queue = |id: &ShareId| cx.data.shares.get(id).is_some_and(|group| group.work.is_some());
    let queue_of = move |held: &Delivery| Some(held.job().and(held.source())?.share).filter(is_work_queue);
    member.window.slots().iter().filter_map(move |slot| Some((slot.position, queue_of(&slot.delivery)?)))
}
