//! Log entries of any cluster version. The order of fields and variants is part of the format.
//!
//! The first entry of a version puts that version in force. From its index on, every entry applies under the new rules,
//! including one that was encoded in an older version.
//!
//! | version | adds |
//! | --- | --- |
//! | 1 | The format of [`crate::Entry`] and [`crate::Record`]. |
//! | 2 | Checked [`Identities`], a digest of the applied entries, time that never goes back, and [`Change::DropUnreadable`]. |
//! | 3 | [`Policy`] and [`Operation`]: streams, work budgets, a reserve for online sessions, delayed messages, events and named queues. |
//! | 4 | [`DeliveryPolicy`] and the operations from [`Operation::Connect`] on: one admission and one order of dropping, owners of delayed messages, affinity, events that follow acknowledgements and losses, exchanges, dead-lettering and consumer priorities. |
//! | 5 | [`AccountPolicy`]: a backend whose queues drop nothing, users' accounts, the creators of queues, events that share the fate of their messages, dead letters that wait for the work budget or a route or enter the MQTT exchange, priorities, and the policies of queues. |
//! | 6 | [`BackendPolicy`]: a sender's quota in each queue, abandoned queues, events that give way, the adoption of queues, and messages with a list of recipients. |
//! | 7 | [`Operation::ChangeGroup`]: declared groups. [`Operation::ChangeUserid`]: logouts, bans and erasures. Lists and their events count in a full store as it charges them, and held letters are tried less often. |
//! | 8 | Work queues, idempotency keys, and the value of [`crate::EPOCH_TOPIC`]. |
//! | 9 | Work queues that judge their members, changes to their lanes, [`Operation::RenewEpochs`], and publications that say what they are for. |
//! | 10 | Retained Messages that a subscription gets over several entries, long queues that are freed after the end of their sessions, shorter trials in work queues, input queues, no push events for banned userids, a hash instead of a revoked name, [`Operation::ReportLag`], [`Operation::PublishWithCleanSubscribers`], [`Operation::Disconnect`] and [`Operation::TrustPacketIds`]. |

use serde::{Deserialize, Serialize};

use crate::{
    AccountPolicy, BackendPolicy, DeliveryPolicy, Effects, Identities, Limits, Millis, Operation, PayloadId, Policy,
    Process, Record, SessionId, StreamNotice,
};

/// The highest cluster version that this build knows.
pub const LATEST_VERSION: u16 = 10;

/// One log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VersionedEntry {
    /// The format that it is encoded in.
    pub version: u16,
    /// Receives the effects of the changes that no process has proposed.
    pub leader: Process,
    /// The log time.
    pub time: Millis,
    /// The leader's configuration.
    pub limits: Limits,
    /// Applied in order.
    pub changes: Vec<Change>,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A record of version 1, and the sessions that it is meant for. Version 1 encodes only the record.
    Record(Record, Identities),
    /// Removes the messages and Wills with this content, of which no readable copy exists. Needs version 2.
    DropUnreadable(Vec<PayloadId>),
    /// The counterpart of [`Record::Proposal`] for an operation. Needs version 3.
    Operation {
        /// The proposer.
        process: Process,
        /// Its next sequence number.
        sequence: u64,
        /// The sessions that it is meant for.
        identities: Identities,
        /// The operation.
        operation: Operation,
    },
    /// Replaces the policy. Needs version 3.
    Configure(Box<Policy>),
    /// Replaces the delivery policy. Needs version 4.
    ConfigureDelivery(DeliveryPolicy),
    /// Replaces the limits of the accounts. Needs version 5.
    ConfigureAccounts(AccountPolicy),
    /// Replaces the settings of the backend's queues. Needs version 6.
    ConfigureBackend(BackendPolicy),
    /// Replaces the number of remembered idempotency keys. Needs version 8.
    ConfigureKeys(u32),
}

impl Change {
    /// The record, if version 1 has this change.
    pub fn record(&self) -> Option<&Record> {
        match self {
            Self::Record(record, _) => Some(record),
            _ => None,
        }
    }
}

impl From<Record> for Change {
    fn from(record: Record) -> Self {
        Self::Record(record, Identities::default())
    }
}

/// The result of applying an entry.
#[derive(Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Applied {
    /// For the driver.
    pub effects: Effects,
    /// The proposers of commands that were refused because a number named another session than they meant.
    pub mismatches: Vec<Process>,
    /// Only the named process reports each of them.
    pub stream_notices: Vec<(Process, StreamNotice)>,
    /// The sessions that have got a new or changed subscription, whose connection was taken over, or that have just
    /// moved to another node. A node that lacks this entry can lose or reorder their messages.
    pub rerouted: Vec<SessionId>,
}

/// Whether applying an entry reports each [`crate::Notice::QueuedOffline`]. The state is the same either way.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OfflineNotices {
    /// The effects include these notices.
    Report,
    /// The effects leave these notices out, which saves work.
    Omit,
}

/// The part of the state that exists from version 2 on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    /// Covers the state at the upgrade and every entry since.
    pub(crate) digest: u64,
    /// The highest time of those entries.
    pub(crate) time: Millis,
}

impl History {
    /// Adds values to the digest. Each step is reversible, so two digests that differ never become equal on equal input.
    pub(crate) fn absorb(&mut self, values: impl IntoIterator<Item = u64>) {
        const ODD_MULTIPLIER: u64 = 0x9E37_79B9_7F4A_7C15;
        for value in values {
            self.digest = (self.digest ^ value).wrapping_mul(ODD_MULTIPLIER).rotate_left(29);
        }
    }
}
