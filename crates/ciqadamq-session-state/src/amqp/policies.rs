//! The policies of queues and exchanges, from version 5 on. The order of fields is part of the format.
//!
//! A change of the policies starts a *review*, which applies it to the existing exchanges and queues over as many entries
//! as it needs.

mod precedence;

use std::cmp::Reverse;
use std::ops::Bound::{Included, Unbounded};
use std::sync::OnceLock;

use ciqadamq_core::{
    ALTERNATE_EXCHANGE, AppliedPolicies, Destination, ExchangeName, POLICIES_MAX, Pattern, PolicyName, PolicyScope,
    QueueDeclaration, QueueOptions, QueuePolicy,
};
use serde::{Deserialize, Serialize};

use super::dead_letters::has_many_dead_letters;
use super::messages::give_up_overflow;
use super::queue::NamedQueue;
use crate::apply::{Apply, Outcome};
use crate::collections::Table;
use crate::{Refusal, Reply, ShareId, State, sessions};

/// RabbitMQ does not implement direct reply-to with queues, so no policy is meant for them.
const REPLY_PREFIX: &str = "amq.rabbitmq.reply-to";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Policies {
    pub(crate) all: Table<PolicyName, Compiled>,
    /// Only the exchanges that a policy applies to.
    pub(crate) exchanges: Table<ExchangeName, GovernedExchange>,
    /// The first name that the last change has not reached. The exchanges precede the queues.
    pub(crate) unreviewed: Option<Destination>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Compiled {
    pub(crate) policy: QueuePolicy,
    /// An invalid one matches nothing.
    #[serde(skip)]
    pattern: OnceLock<Option<Pattern>>,
}

/// The names of a queue's policies.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Choice {
    ordinary: Option<PolicyName>,
    operator: Option<PolicyName>,
}

/// A queue's policies, and what it was declared with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Governed {
    pub(crate) choice: Choice,
    /// The declaration without its options, which its encoding leaves out.
    pub(crate) declared: QueueDeclaration,
    pub(crate) options: QueueOptions,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GovernedExchange {
    policy: Box<str>,
    pub(crate) alternate: Option<ExchangeName>,
}

impl State {
    /// The policies of queues and exchanges, in the order of their names.
    pub fn queue_policies(&self) -> impl Iterator<Item = (&PolicyName, &QueuePolicy)> {
        self.data.queue_policies.all.iter().map(|(name, compiled)| (name, &compiled.policy))
    }

    /// The name of the policy that applies to an exchange.
    pub fn policy_of_exchange(&self, name: &ExchangeName) -> Option<&str> {
        self.data.queue_policies.exchanges.get(name).map(|governed| &*governed.policy)
    }

    /// Whether a change of the policies has yet to reach some queues.
    pub fn is_applying_policies(&self) -> bool {
        self.data.queue_policies.unreviewed.is_some()
    }
}

impl Policies {
    /// Gives a queue the arguments that follow from its declaration and its policies.
    pub(crate) fn govern(&self, name: &str, queue: &mut NamedQueue, declared: QueueDeclaration) {
        let fits =
            |policy: &QueuePolicy| fits_queue(policy, declared.settings.is_quorum) && !name.starts_with(REPLY_PREFIX);
        let best = |is_operator: bool| self.best(is_operator, name, fits).map(|(name, _)| name.clone());
        let choice = Choice { ordinary: best(false), operator: best(true) };
        let effective = precedence::apply(&self.combine(&choice).definition, declared.clone());
        queue.settings = effective.settings;
        queue.dead_lettering = effective.dead_lettering;
        queue.extension.options = effective.options;
        queue.extension.governed = (choice != Choice::default()).then(|| Governed::new(choice, declared));
    }

    pub(crate) fn combine(&self, choice: &Choice) -> AppliedPolicies {
        let mut applied = AppliedPolicies {
            policy: choice.ordinary.as_ref().map(|chosen| chosen.name.clone()),
            operator_policy: choice.operator.as_ref().map(|chosen| chosen.name.clone()),
            ..AppliedPolicies::default()
        };
        for compiled in choice.ordinary.iter().chain(&choice.operator).filter_map(|name| self.all.get(name)) {
            precedence::merge(&mut applied.definition, &compiled.policy.definition);
        }
        applied
    }

    pub(crate) fn for_exchange(&self, name: &str) -> Option<GovernedExchange> {
        let fits = |policy: &QueuePolicy| matches!(policy.scope, PolicyScope::All | PolicyScope::Exchanges);
        let (chosen, compiled) = self.best(false, name, fits)?;
        let alternate = precedence::exchange(&compiled.policy.definition, ALTERNATE_EXCHANGE);
        Some(GovernedExchange { policy: chosen.name.clone(), alternate })
    }

    /// Among equal priorities, the first name wins.
    fn best(
        &self,
        is_operator: bool,
        name: &str,
        fits: impl Fn(&QueuePolicy) -> bool,
    ) -> Option<(&PolicyName, &Compiled)> {
        let of_kind = self.all.iter().filter(|(own, _)| own.is_operator == is_operator);
        let matching = of_kind.filter(|(_, compiled)| fits(&compiled.policy) && compiled.matches(name));
        matching.min_by_key(|(_, compiled)| Reverse(compiled.policy.priority))
    }
}

impl Governed {
    pub(super) fn new(choice: Choice, declared: QueueDeclaration) -> Box<Self> {
        Box::new(Self { choice, options: declared.options, declared: declared.with_options(QueueOptions::default()) })
    }
}

impl Compiled {
    pub(crate) fn new(policy: QueuePolicy) -> Self {
        Self { policy, pattern: OnceLock::new() }
    }

    fn matches(&self, name: &str) -> bool {
        let pattern = self.pattern.get_or_init(|| Pattern::new(&self.policy.pattern).ok());
        pattern.as_ref().is_some_and(|pattern| pattern.is_match(name))
    }
}

impl PartialEq for Compiled {
    fn eq(&self, other: &Self) -> bool {
        self.policy == other.policy
    }
}

impl Eq for Compiled {}

/// As in RabbitMQ, a policy with a key for another type of queue does not apply at all.
fn fits_queue(policy: &QueuePolicy, is_quorum: bool) -> bool {
    const ONLY_CLASSIC: [&str; 2] = ["queue-mode", "queue-master-locator"];
    const ONLY_QUORUM: [&str; 5] =
        ["delivery-limit", "dead-letter-strategy", "max-in-memory-length", "max-in-memory-bytes", "target-group-size"];
    const ONLY_STREAMS: [&str; 3] = ["max-age", "stream-max-segment-size-bytes", "initial-cluster-size"];

    let own_scope = if is_quorum { PolicyScope::QuorumQueues } else { PolicyScope::ClassicQueues };
    let foreign: &[&str] = if is_quorum { &ONLY_CLASSIC } else { &ONLY_QUORUM };
    [PolicyScope::All, PolicyScope::Queues, own_scope].contains(&policy.scope)
        && !foreign.iter().chain(&ONLY_STREAMS).any(|key| policy.definition.contains_key(*key))
}

/// A name is compared with this many patterns for one unit of the budget.
const PATTERNS_PER_WORK: usize = 8;

pub(crate) fn change_policy(cx: &mut Apply<'_>, name: &PolicyName, policy: Option<&QueuePolicy>) -> Outcome {
    let policies = cx.data.queue_policies.edit();
    let existed = policies.all.contains_key(name);
    match policy {
        Some(_) if !existed && policies.all.len() >= POLICIES_MAX => return Err(Refusal::TooManyPolicies),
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
        // Until a later entry continues, the queue's present size is its limit.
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
    let id = *queues.next()?.1;
    let next = queues.next().map(|(name, _)| name.clone());
    if govern_queue(cx, id, cx.data.queue(id)?.declaration()) {
        return next;
    }
    cx.budget = 0;
    Some(from.into())
}
