//! The facts that other owners record in a session: its QoS 2 exchanges, its place in the streams, and its reported
//! losses.

use std::num::NonZeroU16;

use crate::apply::Apply;
use crate::streams::Reader;
use crate::{Inbound, PayloadId, SessionId};

pub(crate) fn add_inbound(cx: &mut Apply<'_>, id: SessionId, inbound: Inbound) {
    if let Some(session) = cx.data.sessions.edit().get_mut(&id) {
        session.inbound.insert(inbound.packet_id, inbound.fingerprint);
    }
}

/// Returns whether the exchange existed.
pub(crate) fn release_inbound(cx: &mut Apply<'_>, id: SessionId, packet_id: NonZeroU16) -> bool {
    cx.data.sessions.edit().get_mut(&id).is_some_and(|session| session.inbound.remove(&packet_id).is_some())
}

/// Returns the session's earlier place, which the caller passes to the streams.
pub(crate) fn set_cursor(cx: &mut Apply<'_>, id: SessionId, cursor: PayloadId) -> Option<Reader> {
    let session = cx.data.sessions.edit().get_mut(&id)?;
    let before = session.reader();
    session.cursor = cursor;
    Some(before)
}

pub(crate) fn set_has_lost(cx: &mut Apply<'_>, id: SessionId, has_lost: bool) {
    if let Some(session) = cx.data.sessions.edit().get_mut(&id) {
        session.standing.has_lost = has_lost;
    }
}
