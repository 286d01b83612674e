//! Random policies, and the driver's responses to referred dead letters. Both need version 5.

use ciqadamq_core::{ExchangeName, PolicyName, PolicyScope, PolicyValue, QueuePolicy};
use ciqadamq_session_state::{Message, Operation, Resolution, Retain, ShareId};
use rand::Rng as _;

use crate::amqp::{DEAD_LETTER_EXCHANGES, ROUTING_KEYS};
use crate::history::History;

/// The last pattern is invalid.
const PATTERNS: [&str; 7] = ["", "", "^p", "^[pq]$", "s|t|e", "^(k|amq)", "("];
const SCOPES: [PolicyScope; 5] = [
    PolicyScope::Exchanges,
    PolicyScope::Queues,
    PolicyScope::ClassicQueues,
    PolicyScope::QuorumQueues,
    PolicyScope::Streams,
];

impl History {
    pub fn change_policy(&mut self) {
        let name = PolicyName { is_operator: self.rng.random_bool(0.25), name: self.pick(&["l", "m", "n"]).into() };
        let policy = self.rng.random_bool(0.75).then(|| QueuePolicy {
            pattern: self.pick(&PATTERNS).into(),
            scope: self.maybe(0.4, &SCOPES).unwrap_or(PolicyScope::All),
            priority: self.pick(&[0, 0, 1, -1]),
            definition: (0..3).map(|_| self.policy_entry()).map(|(key, value)| (key.into(), value)).collect(),
        });
        self.operate(Operation::SetPolicy(name, policy.map(Box::new)));
    }

    /// Responds to the first referrals of one queue, and sometimes out of order.
    pub fn resolve_referrals(&mut self) {
        let last = ShareId(self.rng.random_range(0..=self.state.last_id()));
        let skipped = usize::from(self.rng.random_bool(0.05));
        for referral in self.state.referrals(last).skip(skipped).take(5).collect::<Vec<_>>() {
            let resolution = match (referral.key, self.rng.random_range(0..4)) {
                (None, _) => Resolution::Origin(self.address(), self.pick(&[0, 3])),
                (_, 0) => Resolution::Forbidden,
                (_, 1) => Resolution::Allowed(None),
                _ => Resolution::Allowed(Some(Box::new(Message { retain: Retain::No, ..self.message("") }))),
            };
            self.operate(Operation::Resolve(referral.ticket, Box::new(resolution)));
        }
    }

    fn policy_entry(&mut self) -> (&'static str, PolicyValue) {
        let exchange = PolicyValue::Exchange(ExchangeName::new(self.pick(&DEAD_LETTER_EXCHANGES)));
        match self.rng.random_range(0..16) {
            0 | 1 => ("message-ttl", self.number(&[0, 400, 5000])),
            2 | 3 => ("max-length", self.number(&[0, 1, 4, -1])),
            4 => ("max-length-bytes", self.number(&[200, 3000])),
            5 => ("expires", self.number(&[1500, 20_000])),
            6 => ("delivery-limit", self.number(&[0, 1, -1])),
            7 => ("consumer-timeout", self.number(&[500, 2000])),
            8 => ("overflow", self.text(&["reject-publish", "drop-head"])),
            9 => ("dead-letter-strategy", self.text(&["at-least-once", "at-most-once"])),
            10 => ("dead-letter-routing-key", self.text(&ROUTING_KEYS)),
            11 => ("alternate-exchange", exchange),
            12 => (self.pick(&["queue-mode", "max-age"]), self.text(&["lazy"])),
            _ => ("dead-letter-exchange", exchange),
        }
    }

    fn number(&mut self, values: &[i64]) -> PolicyValue {
        PolicyValue::Number(self.pick(values))
    }

    fn text(&mut self, values: &[&str]) -> PolicyValue {
        PolicyValue::Text(self.pick(values).into())
    }
}
