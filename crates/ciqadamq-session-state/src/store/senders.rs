//! Counts the messages that wait in the backend's queues against the users who have sent them.

use super::accounts::Payer;
use super::admission::Quota;
use crate::apply::Apply;
use crate::state::Data;
use crate::{Delivery, DiscardCause, HolderKind, Message, PayloadId, QoS, Refusal, ShareId};

/// The user who has caused the messages that now enter queues.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) payer: Payer,
    /// The backend's queues take no more from this user.
    pub(crate) is_over_quota: bool,
}

/// The user who has published a message, unless that is the backend.
pub(crate) fn sender_of(cx: &Apply<'_>, message: &Message, quota: Quota) -> Option<Sender> {
    if !cx.data.rules.limits_senders {
        return None;
    }
    let publisher = || {
        let id = cx.requester.or_else(|| cx.index.clients.get(&message.publisher).copied())?;
        cx.data.sessions.get(&id)?.payer()
    };
    match quota {
        Quota::Client => Some(as_sender(cx, publisher()?)),
        // A QoS 0 message for offline recipients arrives as a plugin's does.
        Quota::Plugin if message.qos == QoS::AtMostOnce => Some(as_sender(cx, publisher()?)),
        Quota::Will => Some(as_sender(cx, cx.deferred_sender.clone()?)),
        // It was acknowledged when it was stored, so it counts but is never refused.
        Quota::Delayed { .. } => Some(Sender { payer: cx.deferred_sender.clone()?, is_over_quota: false }),
        Quota::Plugin | Quota::Event | Quota::Stored => None,
    }
}

/// Records who pays for a Will or a delayed message when it is published.
pub(crate) fn defer_sender(cx: &mut Apply<'_>, payload: PayloadId, payer: Option<Payer>) {
    if let Some(payer) = payer.filter(|_| cx.data.rules.limits_senders) {
        cx.data.deferred_senders.edit().insert(payload, payer);
    }
}

pub(crate) fn forget_deferred_sender(cx: &mut Apply<'_>, payload: PayloadId) {
    cx.data.deferred_senders.edit().remove(&payload);
}

pub(crate) fn as_sender(cx: &Apply<'_>, payer: Payer) -> Sender {
    let quota = cx.data.account_policy.input_quota(&cx.limits);
    let load = cx.data.input.load_of(payer.key);
    let has_reached = |used: u64, limit: u64| limit > 0 && used >= limit;
    let is_over_quota = has_reached(load.messages, quota.messages) || has_reached(load.bytes, quota.bytes);
    Sender { payer, is_over_quota }
}

/// Refuses a message if its sender has reached the quota.
pub(crate) fn check_input_quota(cx: &mut Apply<'_>) -> Result<(), Refusal> {
    let Some(sender) = cx.sender.as_ref().filter(|sender| sender.is_over_quota) else { return Ok(()) };
    cx.out.refuse(HolderKind::User, &sender.payer.userid, DiscardCause::InputQuota);
    Err(Refusal::StoreFull)
}

/// Counts a message against its sender, if it will wait. Call it before the message enters the queue.
pub(crate) fn charge_input(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    let Some(sender) = &cx.sender else { return };
    let Some(share) = cx.data.shares.get(&id).filter(|share| share.kind().is_backend) else { return };
    if share.online.is_empty() || !share.backlog.items().is_empty() {
        cx.data.input.edit().insert((id, delivery.order()), &sender.payer, delivery.size);
    }
}

/// Stops counting a message that has left its queue from another place than the front.
pub(crate) fn forget_input(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    cx.data.input.edit().remove((id, delivery.order()));
}

/// Stops counting the messages that the fronts of their queues have passed, within the entry's budget.
pub(crate) fn forget_taken_input(cx: &mut Apply<'_>) {
    let Data { input, shares, .. } = &mut *cx.data;
    if input.has_work() {
        let first_in = |id| Some(shares.get(&id)?.backlog.items().front()?.order());
        input.edit().forget_taken(&mut cx.budgets.releases, first_in);
    }
}
