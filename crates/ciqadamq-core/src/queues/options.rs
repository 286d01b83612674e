//! The queue arguments that need cluster version 5.

use serde::{Deserialize, Serialize};

use super::{QueueArgument, QueueError};

pub(super) const PRIORITY_ARGUMENT: &str = "x-max-priority";
const STRATEGY_ARGUMENT: &str = "x-dead-letter-strategy";
const TIMEOUT_ARGUMENT: &str = "x-consumer-timeout";

/// Further arguments of a queue. The order of the fields is part of the formats of the session log and of backups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueOptions {
    /// `x-max-priority`. A message with a higher priority counts as one with this. 0 means no priorities.
    pub priority_max: u8,
    /// Whether `x-dead-letter-strategy` is `at-least-once`, if it is given.
    pub is_at_least_once: Option<bool>,
    /// `x-consumer-timeout`
    pub consumer_timeout_millis: Option<u64>,
    /// `x-delivery-limit` is negative, so no default applies.
    pub has_no_delivery_limit: bool,
    /// `x-overflow` is given as `drop-head`, which matters if a policy sets another value.
    pub drops_head: bool,
}

impl QueueOptions {
    /// Takes the values that it lacks from a later declaration. Earlier cluster versions have ignored them.
    pub fn complete_from(&mut self, later: &Self) {
        self.is_at_least_once = self.is_at_least_once.or(later.is_at_least_once);
        self.consumer_timeout_millis = self.consumer_timeout_millis.or(later.consumer_timeout_millis);
        self.has_no_delivery_limit |= later.has_no_delivery_limit;
        self.drops_head |= later.drops_head;
    }

    /// Applies one queue argument, and ignores those that it has no field for.
    pub(super) fn set_argument(&mut self, name: &str, value: QueueArgument<'_>) -> Result<(), QueueError> {
        use QueueArgument::{Number, Text};

        let invalid = |expected: &str| QueueError::Invalid(format!("the argument '{name}' must be {expected}"));
        match (name, value) {
            (PRIORITY_ARGUMENT, Number(max @ 0..=255)) => self.priority_max = max as u8,
            (PRIORITY_ARGUMENT, _) => return Err(invalid("an integer from 0 to 255")),
            (STRATEGY_ARGUMENT, Text("at-least-once")) => self.is_at_least_once = Some(true),
            (STRATEGY_ARGUMENT, Text("at-most-once")) => self.is_at_least_once = Some(false),
            (STRATEGY_ARGUMENT, _) => return Err(invalid("at-least-once or at-most-once")),
            (TIMEOUT_ARGUMENT, Number(millis @ 0..)) => self.consumer_timeout_millis = Some(millis.unsigned_abs()),
            (TIMEOUT_ARGUMENT, _) => return Err(invalid("an integer of at least 0")),
            ("x-delivery-limit", Number(..0)) => self.has_no_delivery_limit = true,
            ("x-overflow", Text("drop-head")) => self.drops_head = true,
            _ => {}
        }
        Ok(())
    }

    pub(super) fn arguments(&self) -> Vec<(&'static str, QueueArgument<'static>)> {
        let mut arguments: Vec<(&str, QueueArgument<'_>)> = Vec::new();
        if self.priority_max > 0 {
            arguments.push((PRIORITY_ARGUMENT, QueueArgument::Number(self.priority_max.into())));
        }
        if let Some(is_at_least_once) = self.is_at_least_once {
            let strategy = if is_at_least_once { "at-least-once" } else { "at-most-once" };
            arguments.push((STRATEGY_ARGUMENT, QueueArgument::Text(strategy)));
        }
        if let Some(millis) = self.consumer_timeout_millis {
            arguments.push((TIMEOUT_ARGUMENT, QueueArgument::Number(millis.try_into().unwrap_or(i64::MAX))));
        }
        arguments.extend(self.has_no_delivery_limit.then_some(("x-delivery-limit", QueueArgument::Number(-1))));
        arguments.extend(self.drops_head.then_some(("x-overflow", QueueArgument::Text("drop-head"))));
        arguments
    }
}
