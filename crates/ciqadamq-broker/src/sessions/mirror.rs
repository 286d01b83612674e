//! Shows the lengths of a session's queues to rmqtt-http-api.
//!
//! That plugin reads them from the collections in rmqtt's session object, which hold no messages here. They are filled
//! with placeholders when a plugin asks for the session, and the periodic sweep empties them.

use std::cell::LazyCell;
use std::num::NonZeroU16;
use std::sync::atomic::Ordering::SeqCst;

use rmqtt::inflight::{MomentStatus, OutInflightMessage};

use crate::base::message::Message;
use crate::sessions::session::{EngineSession, Session};
use crate::sessions::shared_queues::are_shared;

/// Makes the session show these numbers of waiting and unacknowledged messages until the next sweep.
pub(crate) fn fill(session: &Session, counts: (usize, usize)) {
    resize(&session.engine, counts);
    session.is_mirrored.store(true, SeqCst);
}

/// Removes the placeholders. A session that was not filled is skipped, because reaching its collections takes several
/// cache misses.
pub(crate) fn clear(session: &Session) {
    if session.is_mirrored.swap(false, SeqCst) {
        resize(&session.engine, (0, 0));
    }
}

/// Adds or removes placeholders until the collections have these lengths.
///
/// The collections count their entries in the node's gauges. This function undoes that, because the real queue already
/// counts its messages there.
pub(crate) fn resize(engine: &EngineSession, (waiting, in_flight): (usize, usize)) {
    if are_shared(engine) {
        return;
    }
    let (queue, stats, blank) = (engine.deliver_queue(), &engine.scx.stats, LazyCell::new(Message::placeholder));
    while queue.len() > waiting && queue.pop().is_some() {
        stats.message_queues.inc();
    }
    while queue.len() < waiting && queue.push((blank.from.clone(), blank.publish.clone())).is_ok() {
        stats.message_queues.dec();
    }
    // If the lock is taken, a reader holds it, and the window has just been resized for that reader.
    let Ok(mut window) = engine.out_inflight().try_write() else { return };
    if window.len() == in_flight {
        return;
    }
    while window.pop_front().is_some() {
        stats.out_inflights.inc();
    }
    for id in (1..=u16::MAX).take(in_flight) {
        let mut publish = blank.publish.clone();
        publish.packet_id = NonZeroU16::new(id);
        window.push_back(OutInflightMessage::new(MomentStatus::UnAck, blank.from.clone(), publish));
        stats.out_inflights.dec();
    }
}
