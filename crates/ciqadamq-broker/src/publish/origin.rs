//! Where a message comes from. This decides the command that carries it.

use ciqadamq_codec::Encoder;
use ciqadamq_core::{Routing, UserList};
use ciqadamq_session_state::{ConnectionId, Inbound, Submitter};
use rmqtt::types::{FromType, MsgID, QoS};

use crate::base::caller::Caller;
use crate::base::message::Message;
use crate::sessions::accounts::Account;
use crate::sessions::session::EngineSession;

pub(crate) enum Origin<'a> {
    Mqtt {
        engine: &'a EngineSession,
        connection: ConnectionId,
        account: Option<&'a Account>,
        caller: &'a Caller,
        /// Whether the message gets an acknowledgement that has a Reason Code.
        has_reason_code: bool,
        encoder: &'a Encoder,
        /// The QoS 2 exchange, if the session must remember it.
        inbound: Option<Inbound>,
    },
    Amqp {
        engine: &'a EngineSession,
        connection: ConnectionId,
        account: Option<&'a Account>,
        caller: &'a Caller,
        envelope: Box<Envelope>,
    },
    /// The REST API or one of our bridges, and the turn that its messages take.
    Api(&'a EngineSession, Submitter),
    /// Another plugin. rmqtt has already given the message to the storage plugins, and fires the hooks for its outcome.
    Plugin(Option<MsgID>),
}

/// The part of an AMQP message that MQTT has no place for.
pub(crate) struct Envelope {
    /// Whether the message also goes to the MQTT subscribers of its topic.
    pub(crate) reaches_mqtt: bool,
    pub(crate) routing: Routing,
    pub(crate) priority: u8,
    pub(crate) expiry_millis: Option<u64>,
    /// See [`ciqadamq_codec::message_annex`].
    pub(crate) annex: Vec<u8>,
    pub(crate) is_confirmed: bool,
    pub(crate) list: Option<UserList>,
}

impl<'a> Origin<'a> {
    /// The account that pays for the message's work.
    pub(super) fn account(&self) -> Option<&'a Account> {
        match self {
            Self::Mqtt { account, .. } | Self::Amqp { account, .. } => *account,
            Self::Api(..) | Self::Plugin(_) => None,
        }
    }

    /// The login of a client that is not trusted.
    pub(super) fn user(&self) -> Option<&'a Caller> {
        match self {
            Self::Mqtt { caller, .. } | Self::Amqp { caller, .. } => {
                Some(*caller).filter(|caller| !caller.is_trusted())
            }
            Self::Api(..) | Self::Plugin(_) => None,
        }
    }

    /// Whose turn the message takes on its way to the log.
    pub(super) fn submitter(&self) -> Submitter {
        match self {
            Self::Mqtt { connection, .. } | Self::Amqp { connection, .. } => Submitter::Connection(*connection),
            Self::Api(_, submitter) => *submitter,
            Self::Plugin(_) => Submitter::Plugins,
        }
    }

    /// Whether a client is told that the broker has taken a QoS 1 or 2 message. Of the plugins, only the HTTP APIs have
    /// such a client.
    pub(super) fn is_acknowledged(&self, message: &Message) -> bool {
        let has_client = match self {
            Self::Mqtt { .. } | Self::Api(..) => true,
            Self::Amqp { envelope, .. } => envelope.is_confirmed && envelope.reaches_mqtt,
            Self::Plugin(_) => matches!(message.from.typ(), FromType::Admin),
        };
        has_client && message.publish.qos != QoS::AtMostOnce
    }

    /// Whether the direct recipients get a message even if the log does not take it. That is so if its sender will not
    /// send it again.
    pub(super) fn is_best_effort(&self, qos: QoS) -> bool {
        match self {
            Self::Mqtt { .. } => qos == QoS::AtMostOnce,
            Self::Plugin(_) => true,
            Self::Amqp { .. } | Self::Api(..) => false,
        }
    }
}
