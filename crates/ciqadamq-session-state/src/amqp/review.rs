//! Applies a change of the policies to the existing exchanges and queues, over as many entries as that needs.

use std::ops::Bound::{Included, Unbounded};

use ciqadamq_core::{Destination, ExchangeName, POLICIES_MAX, PolicyName, QueueDeclaration, QueuePolicy};

use super::dead_letters::has_many_dead_letters;
use super::messages::give_up_overflow;
use super::policies::{Choice, Compiled, Governed};
use crate::apply::{Apply, Outcome};
use crate::{Refusal, Reply, ShareId, sessions};

/// A name is compared with this many patterns for one unit of the budget.
const PATTERNS_PER_WORK: usize = 8;

pub(crate) fn change_policy(cx: &mut Apply<'_>, name: &PolicyName, policy: Option<&QueuePolicy>) -> Outcome {
    let policies = cx.data.queue_policies.edit();
    let existed = policies.all.contains_key(name);
    match policy {
        Some(_) if !existed && policies.all.len() >= POLICIES_MAX => return Err(Refusal::TooManySubscribers),
        Some(policy) => policies.all.insert(name.clone(), Compiled::new(policy.clone())),
        None => drop(policies.all.remove(name)),
    }
    start_review(cx);
    ExchangeName::all_built_in().for_each(|exchange| govern_exchange(cx, &exchange));
    Ok(Reply::Existed(existed))
}

pub(super) fn start_review(cx: &mut Apply<'_>) {
    cx.data.queue_policies.edit().unreviewed = Some(Destination::Exchange(ExchangeName::Default));
}

pub(crate) fn review_policies(cx: &mut Apply<'_>) {
    while cx.budget > 0
        && let Some(next) = cx.data.queue_policies.edit().unreviewed.take()
    {
        cx.data.queue_policies.edit().unreviewed = match next {
            Destination::Exchange(from) => Some(review_exchange(cx, from.as_str())),
            Destination::Queue(from) => review_queue(cx, &from).map(Destination::Queue),
        };
        cx.spend(1 + cx.data.queue_policies.all.len() / PATTERNS_PER_WORK);
    }
}

/// The default exchange and the MQTT exchange have no policy.
pub(super) fn govern_exchange(cx: &mut Apply<'_>, name: &ExchangeName) {
    let (ExchangeName::Named(own), Some(settings)) = (name, cx.data.exchanges.settings(name)) else { return };
    let policies = cx.data.queue_policies.edit();
    let governed = policies.for_exchange(own);
    let alternate = governed.as_ref().and_then(|governed| governed.alternate.clone());
    cx.index.exchanges.edit().set_policy_alternate(name, settings.kind, alternate);
    match governed {
        Some(governed) => policies.exchanges.insert(name.clone(), governed),
        None => drop(policies.exchanges.remove(name)),
    }
}

/// Returns `false` if the queue is too long for its new limits, and a later entry must shorten it further.
pub(super) fn govern_queue(cx: &mut Apply<'_>, id: ShareId, declared: QueueDeclaration) -> bool {
    let Some(name) = cx.data.shares.get(&id).map(|share| share.key.filter.clone()) else { return true };
    let Some(queue) = cx.data.shares.queue_part(id).and_then(|part| part.edit().as_mut()) else { return true };
    let lifetime = queue.settings.expires_millis;
    cx.data.queue_policies.govern(&name, queue, declared);
    if queue.settings.expires_millis != lifetime {
        sessions::renew_queue(cx, id);
    }
    cx.changed_shares.insert(id);
    while cx.budget > 0 && !has_many_dead_letters(cx, id) && give_up_overflow(cx, id) {
        cx.budget -= 1;
    }
    let Some(share) = cx.data.shares.get(&id).filter(|share| share.must_drop_head()) else { return true };
    let (messages, bytes) = (share.backlog.items().len() as u64, share.backlog.body_bytes());
    let keeps_declaration = cx.data.rules.keeps_declaration_while_shortened;
    if let Some(queue) = cx.data.queue_mut(id) {
        if keeps_declaration && queue.extension.governed.is_none() {
            queue.extension.governed = Some(Governed::new(Choice::default(), queue.declaration()));
        }
        // Until then its present size is its limit.
        let settings = &mut queue.settings;
        settings.messages_max = settings.messages_max.map(|max| max.max(messages));
        settings.bytes_max = settings.bytes_max.map(|max| max.max(bytes));
    }
    false
}

/// Reviews the first exchange from this name on, and returns where to continue.
fn review_exchange(cx: &mut Apply<'_>, from: &str) -> Destination {
    let names = cx.data.exchanges.declared.range_from::<str>(Included(from));
    let mut names = names.map(|(name, _)| ExchangeName::Named(name.clone()));
    let first = names.next();
    let second = names.next();
    drop(names);
    first.inspect(|name| govern_exchange(cx, name));
    second.map_or_else(|| Destination::Queue("".into()), Destination::Exchange)
}

/// Reviews the first queue from this name on, and returns where to continue.
fn review_queue(cx: &mut Apply<'_>, from: &str) -> Option<Box<str>> {
    let mut queues = cx.index.queues.range::<str, _>((Included(from), Unbounded));
    let id: ShareId = *queues.next()?.1;
    let next = queues.next().map(|(name, _)| name.clone());
    if govern_queue(cx, id, cx.data.queue(id)?.declaration()) {
        return next;
    }
    cx.budget = 0;
    Some(from.into())
}
