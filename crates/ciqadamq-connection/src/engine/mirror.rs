//! Shows the lengths of a session's queues to rmqtt-http-api.
//!
//! That plugin reads them from the collections in rmqtt's session object, which hold no messages here. They are filled
//! with placeholders when a plugin asks for the session, and the periodic sweep empties them.

use std::cell::LazyCell;
use std::num::NonZeroU16;
use std::sync::atomic::Ordering::SeqCst;

use rmqtt::inflight::{MomentStatus, OutInflightMessage};

use crate::delivery::message::Message;
use crate::sessions::session::{EngineSession, Session};

/// Shows these lengths until the next sweep.
pub(crate) fn fill(session: &Session, counts: (usize, usize)) {
    resize(&session.engine, counts);
    session.is_mirrored.store(true, SeqCst);
}

/// Reaching the collections takes several cache misses, so the sweep skips those that nobody has filled.
pub(crate) fn clear(session: &Session) {
    if session.is_mirrored.swap(false, SeqCst) {
        resize(&session.engine, (0, 0));
    }
}

/// The collections count their entries in the node's gauges. That is undone here, because the real queue counts too.
pub(crate) fn resize(engine: &EngineSession, (waiting, in_flight): (usize, usize)) {
    let (queue, stats, blank) = (engine.deliver_queue(), &engine.scx.stats, LazyCell::new(Message::placeholder));
    while queue.len() > waiting && queue.pop().is_some() {
        stats.message_queues.inc();
    }
    while queue.len() < waiting && queue.push((blank.from.clone(), blank.publish.clone())).is_ok() {
        stats.message_queues.dec();
    }
    // A reader holds the lock, and has just had the window resized.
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
