//! Why a connection ended, as a stable word for programs and as a sentence for people.

use std::borrow::Cow;

use ciqadamq_core::jwt::redact;
use ciqadamq_core::{Principal, UserId, excerpt};
use ciqadamq_protocol::code;
use rmqtt::types::{Id, Reason};
use rmqtt::utils::timestamp_millis;
use serde::{Deserialize, Serialize};

use crate::base::close::{Close, SHORT_OF_MEMORY};

/// The end of a client's last connection to this node.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Departure {
    pub(crate) at: i64,
    /// docs/reference/diagnosis.md lists these words. They are part of the API.
    pub(crate) code: Cow<'static, str>,
    pub(crate) text: Cow<'static, str>,
    pub(crate) username: Box<str>,
    /// This and the userid stay on the node, because the wire format has neither.
    #[serde(skip)]
    pub(super) client_id: Box<str>,
    #[serde(skip)]
    pub(super) userid: Option<UserId>,
}

impl Departure {
    pub(super) fn new(id: &Id, principal: Option<&Principal>, close: &Close, is_revoked: bool) -> Self {
        let (code, text) = match &close.reason {
            _ if is_revoked => ("revoked", "the user was deleted, disabled or changed".into()),
            _ if close.is_for_memory => ("low_memory", SHORT_OF_MEMORY.into()),
            Reason::MessageQueueFull => ("quota_exceeded", "the client's queue was full".into()),
            Reason::ConnectDisconnect(_) => ("client_disconnect", "the client sent DISCONNECT".into()),
            Reason::ConnectRemoteClose => {
                ("connection_closed", "the client closed the connection without DISCONNECT".into())
            }
            Reason::ConnectReadWriteError => ("network_error", "network error".into()),
            Reason::ConnectReadWriteTimeout => ("too_slow", "the client stopped reading".into()),
            Reason::ConnectKeepaliveTimeout => ("keep_alive_timeout", "keep-alive timeout".into()),
            Reason::ConnectKicked(true) => ("kicked", "kicked by an administrator".into()),
            Reason::ConnectKicked(false) => ("taken_over", "another connection took over the client id".into()),
            Reason::PublishResult(_) => ("publish_refused", "a publish was refused".into()),
            Reason::ProtocolError(text) => ("protocol_error", format!("protocol error: {}", excerpt(text)).into()),
            other => (word_for(close.code), excerpt(&other.to_string()).to_owned().into()),
        };
        let username = excerpt(redact(id.username_ref())).into();
        let client_id = excerpt(&id.client_id).into();
        let userid = principal.map(|principal| principal.userid.clone());
        Self { at: timestamp_millis(), code: code.into(), text, username, client_id, userid }
    }

    pub(super) fn is_of(&self, userid: &str) -> bool {
        self.userid.as_ref().is_some_and(|own| own.as_str() == userid)
    }
}

/// The word for a reason that is only a text, chosen by its Reason Code.
fn word_for(reason_code: Option<u8>) -> &'static str {
    match reason_code {
        None => "network_error",
        Some(code::SERVER_SHUTTING_DOWN) => "shutdown",
        Some(code::SESSION_TAKEN_OVER) => "taken_over",
        Some(code::NOT_AUTHORIZED) => "not_authorized",
        Some(code::QUOTA_EXCEEDED) => "quota_exceeded",
        Some(code::PROTOCOL_ERROR) => "protocol_error",
        Some(code::TOPIC_NAME_INVALID) => "publish_refused",
        Some(_) => "server_error",
    }
}
