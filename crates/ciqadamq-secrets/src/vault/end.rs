//! Decides how long before the end of a supplied token the operator is warned.
//!
//! No renewal moves a token beyond its maximum lifetime, which is 32 days by default. A node whose token has ended
//! follows no rotation, and cannot start again.

use std::time::Duration;

/// A person gets the last third of the token's life to replace it, and at most this long.
const NOTICE_MAX: Duration = Duration::from_secs(14 * 24 * 3600);
const LIFE_DIVISOR: u32 = 3;
/// Vault Agent logs in again while at least a tenth of the token's first lease is left.
const AGENT_DIVISOR: u32 = 10;

/// Who must replace a token.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Keeper {
    #[default]
    Person,
    /// The token is in a file and comes from a login, as that of Vault Agent does. An earlier warning would be a
    /// false alarm in each of the agent's rounds.
    Agent { first_lease: Duration },
}

impl Keeper {
    /// The time until the warning, for a token of this `age` that no renewal keeps for longer than `left`.
    pub(super) fn warning_in(self, age: Duration, left: Duration) -> Duration {
        let notice = match self {
            Self::Person => age.saturating_add(left) / LIFE_DIVISOR,
            Self::Agent { first_lease } => first_lease / AGENT_DIVISOR,
        };
        left.saturating_sub(notice.min(NOTICE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours(count: u64) -> Duration {
        Duration::from_secs(count * 3600)
    }

    #[test]
    fn a_person_is_warned_at_the_same_time_whenever_the_node_has_started() {
        let warning_in = |age, left| Keeper::Person.warning_in(hours(age), hours(left));
        assert_eq!([warning_in(0, 768), warning_in(500, 268), warning_in(700, 68)], [512, 12, 0].map(hours));
        assert_eq!(warning_in(0, 365 * 24), hours(351 * 24));
    }

    #[test]
    fn an_agent_gets_its_turn_before_the_warning() {
        assert_eq!(Keeper::Agent { first_lease: hours(10) }.warning_in(hours(0), hours(240)), hours(239));
    }
}
