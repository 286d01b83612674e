//! The facts that other owners record in a session: its QoS 2 exchanges, its place in the streams, and its reported
//! losses.

use std::collections::BTreeMap;
use std::num::NonZeroU16;

use crate::apply::Apply;
use crate::streams::Reader;
use crate::{Inbound, PayloadId, Session, SessionId};

impl Session {
    /// Whether this QoS 2 message was unreleased in the backup that the session comes from. The client may have released
    /// it since, and sent the same text under the same identifier. Only the DUP flag can then tell a repeat.
    pub fn had_unreleased(&self, inbound: Inbound) -> bool {
        self.inbound.get(&inbound.packet_id) == Some(&restored_fingerprint(inbound.fingerprint))
    }

    /// Prepares a session from a backup for a client that has gone on after that backup. See [`Self::had_unreleased`] and
    /// [`crate::OutboxGuard::may_hold_unknown_ids`].
    pub(crate) fn doubt_exchanges(&mut self) {
        let restored = self.inbound.iter().map(|(id, fingerprint)| (*id, restored_fingerprint(*fingerprint)));
        self.inbound = restored.collect::<BTreeMap<_, _>>().into();
        self.window.mark_restored();
    }
}

/// The fingerprint of an exchange from a backup. It differs, so that the state discards no message as its repeat.
fn restored_fingerprint(fingerprint: u32) -> u32 {
    fingerprint.wrapping_add(1)
}

/// See [`crate::Operation::TrustPacketIds`].
pub(crate) fn trust_packet_ids(cx: &mut Apply<'_>, id: SessionId) {
    if let Some(session) = cx.data.sessions.edit().get_mut(&id) {
        session.window.unmark_restored();
    }
}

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
