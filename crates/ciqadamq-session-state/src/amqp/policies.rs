//! Which policies apply to a queue or an exchange, from version 5 on. The order of fields is part of the format.

mod precedence;

use std::cmp::Reverse;
use std::sync::OnceLock;

use ciqadamq_core::{
    ALTERNATE_EXCHANGE, AppliedPolicies, Destination, ExchangeName, Pattern, PolicyName, PolicyScope, QueueDeclaration,
    QueueOptions, QueuePolicy,
};
use serde::{Deserialize, Serialize};

use super::queue::NamedQueue;
use crate::State;
use crate::collections::Table;

/// The queues behind direct reply-to are no queues in RabbitMQ, so no policy is meant for them.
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
    /// Without its options, which it does not encode.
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
        let mut applied = AppliedPolicies::default();
        applied.policy = choice.ordinary.as_ref().map(|chosen| chosen.name.clone());
        applied.operator_policy = choice.operator.as_ref().map(|chosen| chosen.name.clone());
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
