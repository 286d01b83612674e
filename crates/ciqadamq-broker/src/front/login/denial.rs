//! Why a CONNECT is refused, and where the operator finds that out.

use std::borrow::Cow;

use ciqadamq_core::jwt::{redact, reveals_token};
use ciqadamq_core::{AUDIT, excerpt};
use ciqadamq_protocol::{Violation, code};
use rmqtt::types::Id;
use tracing::{debug, warn};

use crate::base::env::{Env, limit_of};
use crate::base::settings::Settings;

/// A refused CONNECT.
pub(crate) struct Denial {
    /// The Reason Code for CONNACK.
    pub(crate) code: u8,
    /// Whether the client is not told the reason. MQTT then closes without a CONNACK, whatever the settings say.
    is_concealed: bool,
    /// A metric label. `None` if another audit event has given the reason.
    reason: Option<&'static str>,
    /// A sentence for the operator.
    detail: Option<Cow<'static, str>>,
}

impl Denial {
    pub(crate) fn new(code: u8, reason: &'static str, detail: impl Into<Cow<'static, str>>) -> Self {
        Self { code, is_concealed: false, reason: Some(reason), detail: Some(detail.into()) }
    }

    /// A refusal that has its own audit event.
    pub(crate) fn audited(code: u8) -> Self {
        Self { code, is_concealed: false, reason: None, detail: None }
    }

    /// Like [`Self::audited`], with that event's sentence for the client's history.
    pub(crate) fn audited_with(code: u8, detail: Option<String>) -> Self {
        Self { detail: detail.map(Cow::Owned), ..Self::audited(code) }
    }

    pub(crate) fn invalid(violation: Violation) -> Self {
        Self::new(violation.code, "invalid_packet", violation.reason)
    }

    pub(crate) fn unavailable(detail: impl Into<Cow<'static, str>>) -> Self {
        Self::new(code::SERVER_UNAVAILABLE, "unavailable", detail)
    }

    pub(crate) fn no_quorum() -> Self {
        Self::new(code::SERVER_UNAVAILABLE, "no_quorum", "this node has no quorum; see `ciqadamq cluster status`")
    }

    /// The Reason Code that the client gets in CONNACK. `None` closes the connection without one, which makes more
    /// clients try again.
    pub(crate) fn connack_code(&self, settings: &Settings) -> Option<u8> {
        let is_withheld = self.code == code::SERVER_UNAVAILABLE && settings.close_when_unavailable;
        (!self.is_concealed && !is_withheld).then_some(self.code)
    }

    pub(crate) fn short_of_memory() -> Self {
        let detail = "the node is short of memory, and admits only trusted logins; see `ciqadamq status`";
        Self::new(code::SERVER_UNAVAILABLE, "memory", detail).concealed()
    }

    /// The same refusal, of which only the operator learns the reason.
    pub(crate) fn concealed(self) -> Self {
        Self { is_concealed: true, ..self }
    }

    pub(crate) fn is_concealed(&self) -> bool {
        self.is_concealed
    }

    /// Puts the reason into the client's history, the counter and the audit log.
    pub(crate) fn report(&self, env: &Env, id: &Id) {
        let id = &without_token(id);
        debug!(client_id = excerpt(&id.client_id), code = self.code, "connection refused");
        let Some(detail) = &self.detail else { return env.recorder().refused_login(id, self.code) };
        env.recorder().refused_connect(id, self.code, detail);
        let Some(reason) = self.reason else { return };
        env.metrics().connect_refused.with_label_values(&[reason]).inc();
        if let Some(suppressed) = env.log_budget().spend_for(reason) {
            warn!(
                target: AUDIT,
                event = "connect_refused",
                reason,
                detail = &**detail,
                username = id.username.as_deref().map(excerpt),
                client_id = excerpt(&id.client_id),
                address = id.remote_addr.map(tracing::field::display),
                check = limit_of(self.code),
                suppressed,
                "connection refused"
            );
        }
    }
}

/// Replaces a user name that is a token, and so a secret.
fn without_token(id: &Id) -> Id {
    let Some(name) = id.username.as_ref().filter(|name| reveals_token(name)) else { return id.clone() };
    Id::new(id.node_id, id.lid, id.local_addr, id.remote_addr, id.client_id.clone(), Some(redact(name).into()))
}
