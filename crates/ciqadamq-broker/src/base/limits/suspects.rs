//! This node's hints at problems that the state alone does not show, or only to a search of all sessions.
//!
//! The list of problems checks each hint against the state, and so drops it as soon as its cause is gone.

use std::time::Duration;

use ciqadamq_core::jwt::redact;
use ciqadamq_session_state::HolderKind;

use crate::base::limits::Limit;
use crate::base::limits::holder::Holder;
use crate::base::limits::incidents::{Incident, Incidents, Severity};

/// A member at QoS 0 has left a declared group, and may have taken messages with it.
pub(crate) const QOS_0: &str = "qos_0";
/// A declared group has refused a subscription at QoS 0.
pub(crate) const REFUSED_AT_QOS_0: &str = "refused_at_qos_0";
/// A login was refused at `limits.sessions_per_user`. The user name follows in the reason, because a userid can have
/// several logins.
pub(crate) const TOO_MANY_SESSIONS: &str = "too_many_sessions";

/// A person who is locked out stops trying long before the operator hears of it.
const KEPT_FOR: Duration = Duration::from_secs(24 * 3600);

pub(crate) struct Suspects(Incidents);

impl Default for Suspects {
    fn default() -> Self {
        Self(Incidents::kept_for(KEPT_FOR))
    }
}

impl Suspects {
    pub(crate) fn note_departure_at_qos_0(&self, group: &Holder, client_id: &str) {
        self.0.note(Severity::Loss, group, QOS_0, 1, Some(Limit::of_member(group, client_id)));
    }

    pub(crate) fn note_refusal_at_qos_0(&self, group: &Holder, client_id: &str) {
        self.0.note(Severity::Refusal, group, REFUSED_AT_QOS_0, 1, Some(Limit::of_member(group, client_id)));
    }

    pub(crate) fn note_too_many_sessions(&self, userid: &str, username: &str) {
        let user = Holder::new(HolderKind::User, userid);
        let details = Limit { known_name: redact(username).into(), ..Limit::default() };
        let reason = format!("{TOO_MANY_SESSIONS} {}", details.known_name);
        self.0.note(Severity::Refusal, &user, &reason, 1, Some(details));
    }

    pub(crate) fn all(&self) -> Vec<Incident> {
        self.0.recent()
    }
}
