//! Counts the messages that wait in the backend's queues against the users who have sent them.

use super::accounts::Payer;
use super::admission::Quota;
use crate::amqp::NamedQueue;
use crate::apply::Apply;
use crate::sessions::Share;
use crate::state::Data;
use crate::{Delivery, Message, PayloadId, QoS, Service, ShareId, Usage, sessions};

/// The user who has caused the messages that now enter queues.
#[derive(Clone)]
pub(crate) struct Sender {
    pub(crate) payer: Payer,
    /// Its messages in all queues together have reached the quota, and the current one may be refused for that.
    pub(crate) is_over_quota: bool,
    /// The quota applies only in the queues that are served at least so well.
    pub(crate) service_min: Service,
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
        Quota::Delayed { .. } => Some(Sender { is_over_quota: false, ..as_sender(cx, cx.deferred_sender.clone()?) }),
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
    let is_over_quota = reaches_quota(cx, cx.data.input.load_of(payer.key));
    Sender { payer, is_over_quota, service_min: Service::Abandoned }
}

/// Whether a queue takes no more messages from the current sender.
pub(crate) fn is_over_quota_in(cx: &Apply<'_>, id: ShareId, share: &Share) -> bool {
    let Some(sender) = cx.sender.as_ref().filter(|sender| sender.is_over_quota) else { return false };
    let is_summed = !cx.data.rules.limits_senders_per_queue;
    has_quota(cx, sender, share) && (is_summed || reaches_quota(cx, cx.data.input.load_in(sender.payer.key, id)))
}

/// Whether the sender's message counts in a queue. A length limit of its own makes the quota unnecessary.
fn has_quota(cx: &Apply<'_>, sender: &Sender, share: &Share) -> bool {
    let has_own_limit = || share.queue.as_deref().is_some_and(NamedQueue::has_length_limit);
    let is_exempt = || has_own_limit() || sessions::service_of(cx, share) < sender.service_min;
    share.kind().is_backend && !(cx.data.rules.limits_senders_per_queue && is_exempt())
}

fn reaches_quota(cx: &Apply<'_>, load: Usage) -> bool {
    let quota = cx.data.account_policy.input_quota(&cx.limits);
    let has_reached = |used: u64, limit: u64| limit > 0 && used >= limit;
    has_reached(load.messages, quota.messages) || has_reached(load.bytes, quota.bytes)
}

/// Counts a message against its sender, if it will wait. Call it before the message enters the queue.
pub(crate) fn charge_input(cx: &mut Apply<'_>, id: ShareId, delivery: &Delivery) {
    let is_counted = delivery.event().is_none() || !cx.data.rules.limits_senders_per_queue;
    let Some(sender) = cx.sender.as_ref().filter(|_| is_counted) else { return };
    let Some(share) = cx.data.shares.get(&id).filter(|share| has_quota(cx, sender, share)) else { return };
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
