//! The names of the rules, which the crate's README explains. A test switches each off, and expects a scenario to fail.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rule {
    ProbesWithEmptyList,
    SparesFirstFailure,
    CountsSenders,
    IgnoresRetries,
    PausesProbes,
    ObeysRetryAfter,
    PassesFreshMessages,
    StopsWhenUnreachable,
    FetchesRetries,
    ResumesAfterOutage,
    LimitsEvents,
    CountsHeldEvents,
    BacksOff,
    DoubtsSingleRefusals,
    IgnoresEarly504,
    SpreadsItems,
    ShrinksLists,
    AllowsForDistance,
    AwaitsSlowest,
    IsolatesSuspects,
    RotatesLines,
    HalvesRetries,
    ExemptsFirstRetry,
    LimitsRetryBytes,
    RemembersHistory,
    IsolatesTimeouts,
    LimitsTimeouts,
    WidensTimeouts,
    RanksByTimeouts,
    RestsAfterHang,
    PresumesTimeouts,
    HandsOver,
    HandsOverAfterDenial,
    KeepsQueueForApplication,
    DelaysReport,
    ReportsStall,
    ForgetsOutage,
}

#[cfg(not(test))]
impl Rule {
    pub(super) const fn holds(self) -> bool {
        true
    }
}
