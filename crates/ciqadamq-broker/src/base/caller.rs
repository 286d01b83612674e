//! Who is behind a connection, and whether it is a superuser or trusted.

use std::sync::Arc;

use ciqadamq_core::{Principal, USERID_LEVEL};
use rmqtt::types::Id;

use crate::base::settings::Settings;
use crate::base::trust::Trust;

/// An accepted login of any protocol, whichever plugin has accepted it.
#[derive(Clone)]
pub(crate) struct Caller {
    /// `None` if another plugin accepted the login.
    pub(crate) principal: Option<Arc<Principal>>,
    has_engine_flag: bool,
    trust: Trust,
}

impl Caller {
    /// `has_engine_flag` is the superuser flag that rmqtt's authentication hooks have returned.
    pub(crate) fn new(settings: &Settings, id: &Id, principal: Option<Arc<Principal>>, has_engine_flag: bool) -> Self {
        let mut caller = Self { principal, has_engine_flag, trust: Trust::ByRights };
        if !caller.is_superuser() {
            caller.trust = settings.trust_of(id, caller.principal());
        }
        if let Some(principal) = caller.principal().filter(|_| caller.is_trusted()) {
            principal.trust();
        }
        caller
    }

    pub(crate) fn principal(&self) -> Option<&Principal> {
        self.principal.as_deref()
    }

    /// Whether the user directory or another plugin says that this is a superuser.
    pub(crate) fn is_superuser(&self) -> bool {
        self.has_engine_flag || self.principal().is_some_and(|principal| principal.subject().superuser)
    }

    /// Whether the login belongs to the backend. Every superuser does.
    pub(crate) fn is_trusted(&self) -> bool {
        self.trust != Trust::None
    }

    /// Whether `x-userids` in its message to this topic is a list. A trusted login that is no superuser may have used that
    /// name for its own purposes, so its topic must ask for a list too.
    pub(crate) fn may_send_list(&self, topic: &str) -> bool {
        self.is_superuser() || self.is_trusted() && topic.contains(USERID_LEVEL)
    }

    /// rmqtt's superuser flag, which skips the ACL hooks. Built-in superusers do not have it.
    pub(crate) fn has_engine_flag(&self) -> bool {
        self.has_engine_flag
    }

    /// Whether the user has been added to or removed from the trusted users since the login.
    pub(crate) fn has_outdated_trust(&self, settings: &Settings, id: &Id) -> bool {
        self.trust != Trust::ByRights && settings.names_login(id, self.principal()) != (self.trust == Trust::ByName)
    }

    pub(crate) fn may_use_control_characters(&self, settings: &Settings) -> bool {
        settings.allow_control_characters
            || self.is_superuser()
            || self.is_trusted() && settings.backend_may_use_control_characters()
    }
}
