//! Counts the messages that wait in the backend's queues against the users who have sent them.

use super::accounts::Payer;
use super::admission::Quota;
use crate::apply::Apply;
use crate::{Delivery, DiscardCause, HolderKind, Message, PayloadId, QoS, Refusal, ShareId};

/// The user who has caused the messages that now enter queues.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) payer: Payer,
    /// The backend's queues take no more from this user.
    pub(crate) is_over_quota: bool,
}

impl Apply<'_> {
    /// The user who has published a message, unless that is the backend.
    pub(crate) fn sender_of(&self, message: &Message, quota: Quota) -> Option<Sender> {
        if !self.data.rules.limits_senders {
            return None;
        }
        let publisher = || {
            let id = self.requester.or_else(|| self.index.clients.get(&message.publisher).copied())?;
            self.data.sessions.get(&id)?.payer()
        };
        match quota {
            Quota::Client => Some(self.as_sender(publisher()?)),
            // A QoS 0 message for offline recipients arrives as a plugin's does.
            Quota::Plugin if message.qos == QoS::AtMostOnce => Some(self.as_sender(publisher()?)),
            Quota::Will => Some(self.as_sender(self.deferred_sender.clone()?)),
            // It was acknowledged when it was stored, so it counts but is never refused.
            Quota::Delayed { .. } => Some(Sender { payer: self.deferred_sender.clone()?, is_over_quota: false }),
            Quota::Plugin | Quota::Event | Quota::Stored => None,
        }
    }

    /// Records who pays for a Will or a delayed message when it is published.
    pub(crate) fn defer_sender(&mut self, payload: PayloadId, payer: Option<Payer>) {
        if let Some(payer) = payer.filter(|_| self.data.rules.limits_senders) {
            self.data.deferred_senders.insert(payload, payer);
        }
    }

    pub(crate) fn as_sender(&self, payer: Payer) -> Sender {
        let quota = self.data.account_policy.input_quota(&self.limits);
        let load = self.data.input.load_of(payer.key);
        let has_reached = |used: u64, limit: u64| limit > 0 && used >= limit;
        let is_over_quota = has_reached(load.messages, quota.messages) || has_reached(load.bytes, quota.bytes);
        Sender { payer, is_over_quota }
    }

    /// Refuses a message if its sender has reached the quota.
    pub(crate) fn check_input_quota(&mut self) -> Result<(), Refusal> {
        let Some(sender) = self.sender.as_ref().filter(|sender| sender.is_over_quota) else { return Ok(()) };
        self.out.refuse(HolderKind::User, &sender.payer.userid, DiscardCause::InputQuota);
        Err(Refusal::StoreFull)
    }

    /// Counts a message against its sender, if it will wait. Call it before the message enters the queue.
    pub(crate) fn charge_input(&mut self, id: ShareId, delivery: &Delivery) {
        let Some(sender) = &self.sender else { return };
        let Some(share) = self.data.shares.get(&id).filter(|share| share.kind().is_backend) else { return };
        if share.online.is_empty() || !share.backlog.items().is_empty() {
            self.data.input.insert((id, delivery.order()), &sender.payer, delivery.size);
        }
    }
}
