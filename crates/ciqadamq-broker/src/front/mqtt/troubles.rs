//! Tells the recorder of the failures that a stuck device repeats. It looks only at pings and at the end of a connection.

use std::num::NonZeroU16;

use ciqadamq_core::excerpt;
use ciqadamq_core::jwt::redact;
use ciqadamq_protocol::{Millis, code};
use ciqadamq_session_state as state;
use rmqtt::types::Reason;

use super::Client;
use super::outbound::is_logged;
use crate::base::close::Close;
use crate::base::recorder::{Awaited, Device, Recorder, Trouble};

/// Clients that fight for a Client Identifier displace each other after their reconnect delay. A phone needs longer to
/// notice that its link is dead.
const DISPLACED_WITHIN: Millis = 10_000;

/// The takeover of a young connection, which may have been half-open.
pub(super) struct Takeover {
    device: Device,
    at: state::Millis,
}

impl Takeover {
    /// Call it if the client has responded by closing its side, which shows that two clients were running.
    pub(super) fn confirm(self, recorder: &Recorder) {
        recorder.failed(self.device, Trouble::Displaced, self.at);
    }
}

impl Client {
    /// A ping shows that the app runs. Only a second one shows that the link works in both directions, because most
    /// clients wait for the PINGRESP, which follows the message.
    pub(super) fn note_ping(&mut self) {
        let oldest = self.pacer.oldest().map(|(packet_id, _)| packet_id);
        let previous = std::mem::replace(&mut self.oldest_at_ping, oldest);
        if oldest == previous
            && let Some(trouble) = self.unacknowledged()
        {
            self.note(trouble);
        }
    }

    /// Notes the failure that this close shows, or returns a takeover that may be one.
    pub(super) fn note_end(&self, close: &Close) -> Option<Box<Takeover>> {
        let trouble = match &close.reason {
            Reason::ConnectKicked(false) if self.socket.now() <= DISPLACED_WITHIN => {
                return Some(Box::new(Takeover { device: self.device(), at: self.broker.replica().log.now() }));
            }
            Reason::ProtocolError(_) if close.code == Some(code::PACKET_TOO_LARGE) => Trouble::PacketTooLarge,
            Reason::ProtocolError(reason) => Trouble::ProtocolError(excerpt(reason).into()),
            // The client has closed the connection. A silent link or a suspended app ends by a timeout or a takeover.
            Reason::ConnectDisconnect(_) | Reason::ConnectRemoteClose | Reason::ConnectReadWriteError => {
                self.unacknowledged()?
            }
            _ => return None,
        };
        self.note(trouble);
        None
    }

    fn note(&self, trouble: Trouble) {
        self.broker.recorder().failed(self.device(), trouble, self.broker.replica().log.now());
    }

    fn device(&self) -> Device {
        Device {
            client_id: excerpt(&self.engine.id.client_id).into(),
            username: excerpt(redact(self.engine.id.username_ref())).into(),
            userid: self.session.caller.principal().map(|principal| principal.userid.as_str().into()),
        }
    }

    /// A worker's job may take long, and the list of problems names one that hangs.
    fn unacknowledged(&self) -> Option<Trouble> {
        let (packet_id, bytes) = self.pacer.oldest().filter(|_| !self.session.caller.is_trusted())?;
        let message = if is_logged(packet_id) {
            self.awaited_in_log(packet_id)?
        } else {
            Awaited::Direct { connection: self.session.connection, packet_id, bytes }
        };
        Some(Trouble::Unacknowledged(message))
    }

    fn awaited_in_log(&self, packet_id: NonZeroU16) -> Option<Awaited> {
        let session = self.session.handle.session;
        self.broker.replica().read(|state| {
            let (_, delivery) = self.session.logged(state)?.in_flight().find(|(id, _)| *id == packet_id)?;
            Some(Awaited::Logged { session, payload: delivery.payload, bytes: delivery.size })
        })
    }
}
