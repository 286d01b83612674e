//! Says how the log treats each command. No match here has a wildcard, so a new command must be classified.
#![deny(clippy::wildcard_enum_match_arm)]

use super::{Action, SessionAction, Step};
use crate::{Ack, Change, Retain, SessionId};

/// How the log treats a change on its way into an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Class {
    /// The first cluster version that has the change in its present form.
    pub version: u16,
    /// Whether it may wait a few milliseconds to share a commit. A login or a step of a QoS 2 exchange may not, because its
    /// client waits for several commits in a row.
    pub may_wait: bool,
    /// How urgently a single node must put it on disk.
    pub sync: SyncNeed,
    /// Whether it publishes a message.
    pub is_message: bool,
    /// Whether it must be on disk first if events have takers. A message for persistent sessions is in any case.
    pub(crate) may_cause_events: bool,
}

/// When a change must be on disk before it is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SyncNeed {
    /// Only if its proposer asks for that.
    IfAsked,
    /// Also if this session is persistent, because losing the change could repeat a QoS 2 message.
    IfPersistent(SessionId),
    /// In every case. No client repeats the change, or losing it could repeat a QoS 2 message or a Will.
    Always,
}

impl Change {
    /// Classifies the change. All forms of one command have the same class, apart from their versions.
    #[inline]
    pub fn class(&self) -> Class {
        let (version, step) = self.decode();
        let usual =
            Class { version, may_wait: false, sync: SyncNeed::IfAsked, is_message: false, may_cause_events: true };
        match step {
            Step::Proposal { action, .. } => {
                of_action(&action, Class { is_message: action.message().is_some(), ..usual })
            }
            Step::Join { .. } | Step::NodeDown(_) | Step::Expire(_) | Step::DropUnreadable(_) | Step::Configure(_) => {
                Class { sync: SyncNeed::Always, ..usual }
            }
        }
    }

    /// The topic whose Retained Message this change replaces or removes.
    pub(crate) fn retained_topic(&self) -> Option<&str> {
        let (_, Step::Proposal { action, .. }) = self.decode() else { return None };
        let message = action.message()?;
        matches!(message.retain, Retain::Set { .. } | Retain::Clear).then_some(&message.topic)
    }
}

#[inline]
fn of_action(action: &Action<'_>, usual: Class) -> Class {
    match action {
        Action::Publish(_, publish) => Class { may_wait: publish.inbound.is_none(), may_cause_events: false, ..usual },
        Action::Session(handle, action) => of_session_action(handle.session, action, usual),
        Action::Beat | Action::ReportLag(_) => Class { may_cause_events: false, ..usual },
        Action::PublishWill { .. } | Action::RenewEpochs => Class { sync: SyncNeed::Always, ..usual },
        Action::Rejoin | Action::Connect(_) | Action::Delay(_) | Action::PublishDelayed(..) => usual,
        Action::Revoke { .. } | Action::ChangeUserid(..) | Action::ForgetPresence(_) => usual,
        Action::ChangeGroup(..) | Action::PurgeGroup(_) => usual,
        Action::Manage(_) | Action::Resolve(..) | Action::SetPolicy(..) => usual,
        Action::Import(_) | Action::Restore(..) | Action::RestoreExtra(..) => usual,
    }
}

#[inline]
fn of_session_action(session: SessionId, action: &SessionAction<'_>, usual: Class) -> Class {
    match action {
        SessionAction::Acknowledge(acks) if acks.iter().any(|(_, ack)| *ack == Ack::Received) => {
            Class { sync: SyncNeed::IfPersistent(session), ..usual }
        }
        SessionAction::Acknowledge(_) => Class { may_wait: true, ..usual },
        SessionAction::Settle(_) => Class { may_wait: true, may_cause_events: false, ..usual },
        SessionAction::Bind(_) => Class { sync: SyncNeed::Always, ..usual },
        SessionAction::Release(_) | SessionAction::Nack(_) | SessionAction::Widen(_) => usual,
        SessionAction::Subscribe(_) | SessionAction::Unsubscribe(_) => usual,
        SessionAction::ReportLoss(_) | SessionAction::Suspend(_) | SessionAction::Purge => usual,
        SessionAction::TrustPacketIds => usual,
        SessionAction::Leave(_) | SessionAction::Disconnect | SessionAction::End { .. } => usual,
    }
}
