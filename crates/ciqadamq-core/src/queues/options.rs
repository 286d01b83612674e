//! The queue arguments that need cluster version 5.

use serde::{Deserialize, Serialize};

use super::{QueueArgument, QueueError};

pub(super) const PRIORITY_ARGUMENT: &str = "x-max-priority";

/// The order of the fields is part of the formats of the session log and of backups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct QueueOptions {
    /// `x-max-priority`. A message with a higher priority counts as one with this. 0 means no priorities.
    pub priority_max: u8,
}

impl QueueOptions {
    /// Applies one queue argument, and ignores those that it has no field for.
    pub(super) fn set_argument(&mut self, name: &str, value: QueueArgument<'_>) -> Result<(), QueueError> {
        use QueueArgument::Number;

        let invalid = |expected: &str| QueueError::Invalid(format!("the argument '{name}' must be {expected}"));
        match (name, value) {
            (PRIORITY_ARGUMENT, Number(max @ 0..=255)) => self.priority_max = max as u8,
            (PRIORITY_ARGUMENT, _) => return Err(invalid("an integer from 0 to 255")),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn arguments(&self) -> Vec<(&'static str, QueueArgument<'static>)> {
        let mut arguments: Vec<(&str, QueueArgument<'_>)> = Vec::new();
        if self.priority_max > 0 {
            arguments.push((PRIORITY_ARGUMENT, QueueArgument::Number(self.priority_max.into())));
        }
        arguments
    }
}
