//! Tells a subscriber of `$session/epoch` its value. The packet passes no queue, so nothing can drop it.

use std::num::NonZeroU32;
use std::time::Duration;

use ciqadamq_protocol::{Expiry, Outgoing};
use ciqadamq_session_state::{EPOCH_TOPIC, SessionEpoch};
use rmqtt::types::{CodecPublish, Publish, QoS};
use tokio::time::Instant;

use super::Client;

/// A full queue loses a message with each new one, and its device reloads its history at each new value.
const INTERVAL_MIN: Duration = Duration::from_secs(10);

/// What the client was told last.
pub(super) struct Told {
    value: u128,
    at: Instant,
    is_outdated: bool,
}

impl Told {
    /// When the client gets a newer value.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.is_outdated.then(|| self.at + INTERVAL_MIN)
    }
}

impl Client {
    /// Sends the value if the session has subscribed to it.
    pub(super) fn send_epoch(&mut self) {
        self.epoch = None;
        let Some(SessionEpoch { value, subscription_id, .. }) = self.read_epoch() else { return };
        let message = Publish::from(CodecPublish {
            dup: false,
            retain: false,
            qos: QoS::AtMostOnce,
            topic: EPOCH_TOPIC.into(),
            packet_id: None,
            payload: format!("{value:032x}").into(),
            properties: None,
        });
        let subscription_id = subscription_id.map(NonZeroU32::get);
        let outgoing = Outgoing {
            message: &message,
            qos: message.qos,
            retain: false,
            dup: false,
            packet_id: None,
            subscription_ids: subscription_id.as_slice(),
            expiry: Expiry::None,
        };
        match self.socket.mqtt.publish(outgoing) {
            Ok(()) => self.broker.recorder().sent_publish(&self.engine.id, &message),
            Err(_) => self.broker.metrics().too_large.inc(),
        }
        self.epoch = Some(Box::new(Told { value, at: Instant::now(), is_outdated: false }));
    }

    /// Sends a new value, or notes that one is due. A change signals the mailbox, so call this after a signal is cleared.
    #[inline]
    pub(super) fn follow_epoch(&mut self, may_have_changed: bool) {
        let Some(mut told) = self.epoch.take() else { return };
        if may_have_changed && !told.is_outdated {
            told.is_outdated = self.read_epoch().is_none_or(|epoch| epoch.value != told.value);
        }
        if told.deadline().is_some_and(|at| at <= Instant::now()) {
            self.send_epoch();
        } else {
            self.epoch = Some(told);
        }
    }

    fn read_epoch(&self) -> Option<SessionEpoch> {
        let mut epoch = self.broker.replica().read(|state| state.session_epoch(self.session.logged(state)?))?;
        if !self.session.is_persistent {
            // The log does not see the messages of a clean session, which ends with this connection.
            epoch.value ^= u128::from(self.session.mailbox.with(|state| state.gaps));
        }
        Some(epoch)
    }
}
