//! The names by which a driver asks what the cluster version in force allows.

/// Something that a driver may do only from a certain cluster version on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// A frame between nodes names the identities of its recipients.
    TargetIdentities,
    /// The leader drops the messages whose contents no node can read.
    DroppingUnreadable,
    /// The log takes an [`crate::Operation`].
    Operations,
    /// The log holds a [`crate::Policy`].
    Policy,
    /// Each node hands Retained Messages to its clean sessions, in the order of the log.
    RelayedRetained,
    /// The log holds a [`crate::DeliveryPolicy`].
    DeliveryPolicy,
    /// The log applies the broker's message expiry.
    MessageExpiry,
    /// The log has exchanges, and routes messages through them.
    Exchanges,
    /// A group takes back a message that its member has declined.
    ReturnsToGroups,
    /// A session can be suspended.
    Suspension,
    /// The log can forget a user's presence.
    ForgettingPresence,
    /// A snapshot is encoded in pieces.
    SnapshotPieces,
    /// The log holds an [`crate::AccountPolicy`].
    AccountPolicy,
    /// The log records who has declared a queue.
    Creators,
    /// A message can have a priority.
    Priorities,
    /// The state names every limit that refuses a message, except the store's own.
    NamedRefusals,
    /// The log holds a [`crate::BackendPolicy`].
    BackendPolicy,
    /// A [`crate::Publication`] can have a list of users.
    UserLists,
    /// A queue with `reject-publish` refuses a [`crate::Publication`] that is for it alone.
    RefusalBySoleQueue,
    /// The log takes a [`crate::Management`].
    Management,
    /// The log takes a [`crate::GroupChange`].
    DeclaredGroups,
    /// A message that expires in a session is discarded under the name of its source, if that has set its expiry.
    ExpiryBySource,
    /// A declared group can be a work queue.
    WorkQueues,
    /// A [`crate::Publication`] can have an idempotency key.
    IdempotencyKeys,
    /// A session can subscribe to [`crate::EPOCH_TOPIC`].
    SessionEpochs,
    /// The log takes [`crate::GroupChange::ResumeLanes`] and [`crate::GroupChange::EmptyLane`].
    LaneChanges,
    /// The log takes [`crate::Operation::RenewEpochs`].
    EpochRenewal,
    /// A [`crate::Publication`] can restrict its events, and a frame between nodes can be for connected subscribers only.
    Purposes,
    /// An entry spends only its work budget on the Retained Messages of new subscriptions.
    BudgetedReplays,
    /// The store limits its memory, and a lower limit waits.
    MemoryLimit,
    /// The nodes record when they run, and tell each other of a long stop.
    LongStops,
    /// The log takes [`crate::Operation::Disconnect`].
    Disconnects,
    /// The log takes [`crate::Operation::ReportLag`], and a [`crate::Publication`] can be relayed without a key.
    LagReports,
}

impl Feature {
    /// The first cluster version that has it.
    pub fn first_version(self) -> u16 {
        match self {
            Self::TargetIdentities | Self::DroppingUnreadable => 2,
            Self::Operations | Self::Policy | Self::RelayedRetained => 3,
            Self::DeliveryPolicy
            | Self::MessageExpiry
            | Self::Exchanges
            | Self::ReturnsToGroups
            | Self::Suspension
            | Self::ForgettingPresence
            | Self::SnapshotPieces => 4,
            Self::AccountPolicy | Self::Creators | Self::Priorities | Self::NamedRefusals => 5,
            Self::BackendPolicy | Self::UserLists | Self::RefusalBySoleQueue | Self::Management => 6,
            Self::DeclaredGroups | Self::ExpiryBySource => 7,
            Self::WorkQueues | Self::IdempotencyKeys | Self::SessionEpochs => 8,
            Self::LaneChanges | Self::EpochRenewal | Self::Purposes => 9,
            Self::Disconnects => 10,
            Self::BudgetedReplays | Self::MemoryLimit | Self::LongStops | Self::LagReports => 10,
        }
    }

    /// Whether a cluster version has it.
    pub fn is_in(self, version: u16) -> bool {
        version >= self.first_version()
    }
}
