//! The reasons for closing a connection.

use ciqadamq_protocol::code;
use ciqadamq_session_state::CloseReason;
use rmqtt::codec::v5::ToReasonCode as _;
use rmqtt::types::{Disconnect, Reason};

use crate::base::failure::Failure;

pub(crate) const SHORT_OF_MEMORY: &str = "the node was short of memory, and this client was behind";
pub(crate) const CREDENTIAL_EXPIRED: &str = "the credential has expired";

/// Why a connection ends.
#[derive(Clone)]
pub(crate) struct Close {
    /// The Reason Code for DISCONNECT. `None` if the client has left.
    pub(crate) code: Option<u8>,
    pub(crate) reason: Reason,
    /// The Reason String for DISCONNECT.
    pub(crate) reason_string: Option<&'static str>,
    pub(crate) publish_will: bool,
    /// The node is short of memory. rmqtt has no reason for that.
    pub(crate) is_for_memory: bool,
}

impl Close {
    pub(crate) fn new(code: u8, reason: Reason) -> Box<Self> {
        Box::new(Self { code: Some(code), reason, reason_string: None, publish_will: true, is_for_memory: false })
    }

    pub(crate) fn lost(reason: Reason) -> Box<Self> {
        Self::by_client(reason, true)
    }

    pub(crate) fn by_client(reason: Reason, publish_will: bool) -> Box<Self> {
        Box::new(Self { code: None, reason, reason_string: None, publish_will, is_for_memory: false })
    }

    pub(crate) fn by_plugin(reason: Reason) -> Box<Self> {
        match reason {
            // The authentication plugins give this reason when a credential expires. rmqtt would map it to the code of
            // a normal disconnection.
            Reason::ConnectDisconnect(Some(Disconnect::Other(text))) => {
                Self::new(code::NOT_AUTHORIZED, Reason::Error(text))
            }
            reason => Self::new(reason.to_reason_code().into(), reason),
        }
    }

    /// The credential has expired. The Will is published, because it was accepted while the credential was valid and
    /// other clients rely on it for presence.
    pub(crate) fn expired() -> Box<Self> {
        let close = Self::new(code::NOT_AUTHORIZED, Reason::from_static(CREDENTIAL_EXPIRED));
        Box::new(Self { reason_string: Some(CREDENTIAL_EXPIRED), ..*close })
    }

    pub(crate) fn by_administrator(publish_will: bool) -> Box<Self> {
        Box::new(Self { publish_will, ..*Self::new(code::ADMINISTRATIVE_ACTION, Reason::ConnectKicked(true)) })
    }

    /// The login is revoked. The Will is passed on only so that the ACL audits its refusal, and is never delivered.
    pub(crate) fn revoked() -> Box<Self> {
        Self::by_administrator(true)
    }

    /// The user has gained or lost trust. The client should connect again, so the code is not that of a revocation.
    pub(crate) fn trust_changed() -> Box<Self> {
        Self::new(code::UNSPECIFIED_ERROR, Reason::from_static("limits.trusted_users has changed; connect again"))
    }

    /// A work queue has waited too long for an acknowledgement. The worker should connect again.
    pub(crate) fn overdue() -> Box<Self> {
        const REASON: &str = "a message of a work queue was not acknowledged within ack_wait_secs";
        let close = Self::new(code::UNSPECIFIED_ERROR, Reason::from_static(REASON));
        Box::new(Self { reason_string: Some(REASON), ..*close })
    }

    /// A clean session may have missed messages of another node. The client should connect again.
    pub(crate) fn missed_messages() -> Box<Self> {
        const REASON: &str = "messages from another node may have been lost; connect again";
        let close = Self::new(code::UNSPECIFIED_ERROR, Reason::from_static(REASON));
        Box::new(Self { reason_string: Some(REASON), ..*close })
    }

    pub(crate) fn shutting_down() -> Box<Self> {
        Self::new(code::SERVER_SHUTTING_DOWN, Reason::from_static("server shutting down"))
    }

    /// The node is short of memory, and the connection is among those that hold the most.
    pub(crate) fn shed() -> Box<Self> {
        Box::new(Self { is_for_memory: true, ..*Self::queue_full() })
    }

    pub(crate) fn queue_full() -> Box<Self> {
        Self::new(code::QUOTA_EXCEEDED, Reason::MessageQueueFull)
    }

    pub(crate) fn is_shed(&self) -> bool {
        matches!(self.reason, Reason::MessageQueueFull)
    }

    /// Whether the node, its operator or a credential has caused this close, and no message can have.
    pub(crate) fn is_excused(&self) -> bool {
        let is_by_node = matches!(
            self.code,
            Some(code::SERVER_SHUTTING_DOWN | code::UNSPECIFIED_ERROR | code::ADMINISTRATIVE_ACTION)
        );
        is_by_node || self.is_for_memory || self.reason_string == Some(CREDENTIAL_EXPIRED)
    }

    /// Whether the network may have caused this close. Such a failure may have ended all other connections too.
    pub(crate) fn is_loss(&self) -> bool {
        matches!(
            self.reason,
            Reason::ConnectRemoteClose | Reason::ConnectReadWriteError | Reason::ConnectKeepaliveTimeout
        )
    }

    /// The reason without its DISCONNECT packet. Plugins put the reason's text into their events, and rmqtt would print
    /// the packet as Rust debug text. The session still has the packet.
    pub(crate) fn reason_for_hooks(&self) -> Reason {
        match &self.reason {
            Reason::ConnectDisconnect(_) => Reason::ConnectDisconnect(None),
            other => other.clone(),
        }
    }

    pub(crate) fn by_log(reason: CloseReason) -> Box<Self> {
        match reason {
            CloseReason::TakenOver => Self::new(code::SESSION_TAKEN_OVER, Reason::ConnectKicked(false)),
            CloseReason::Administrative => Self::by_administrator(false),
            CloseReason::NodeDown | CloseReason::Snapshot => {
                Self::new(code::UNSPECIFIED_ERROR, Reason::from_static("the node fell behind the session log"))
            }
        }
    }
}

impl From<Failure> for Box<Close> {
    fn from(failure: Failure) -> Self {
        Close::new(failure.code(), Reason::from(failure.to_string()))
    }
}
