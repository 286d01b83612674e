//! Logins whose password or rights a [`LoginService`](ciqadamq_core::LoginService) checks.

use std::sync::Arc;

use ciqadamq_core::{
    AUDIT, Account, AuthBackends, Principal, PublishRefusal, Revision, ServiceAction, ServiceRefusal, ServiceRights,
    UserId, excerpt,
};
use sha2::{Digest as _, Sha256};
use tracing::warn;

use super::{Judge, Login, Refusal, WillOf};

/// The name is stored with every session and message of its user.
const USERNAME_BYTES_MAX: usize = 256;

impl Judge {
    /// Without a service, this delegates nothing of a built-in user.
    pub(crate) fn backends(&self) -> AuthBackends {
        self.options.service.as_ref().map(|(_, backends)| *backends).unwrap_or_default()
    }

    /// Asks the service about the password, the virtual host and the Will. `username` is without the virtual host.
    pub(super) async fn ask_service(
        &self,
        login: &Login<'_>,
        vhost: Option<&str>,
        username: &str,
    ) -> Result<Principal, Refusal> {
        if username.is_empty() || username.len() > USERNAME_BYTES_MAX || username.contains(char::is_control) {
            return Err(Refusal::UnknownUser);
        }
        if vhost.is_some() && vhost != self.options.rabbitmq_vhost.as_deref() {
            return Err(Refusal::NoVhostAccess);
        }
        let rights = self.ask_about_password(login, username).await?;
        let userid = userid_of(username)?;
        if self.has_disabled_user(&userid).map_err(|_| Refusal::DirectoryUnavailable)? {
            return Err(Refusal::Disabled);
        }
        let principal = Principal::new(username, userid, login.client_id, login.tag, Revision::SERVICE, false, false);
        self.ask_about_connection(principal, login, rights).await
    }

    /// Wrong passwords are throttled.
    pub(super) async fn ask_about_password(
        &self,
        login: &Login<'_>,
        username: &str,
    ) -> Result<Arc<dyn ServiceRights>, Refusal> {
        let (service, _) = self.options.service.as_ref().ok_or(Refusal::Busy)?;
        let check = service.log_in(username, login.password.unwrap_or_default(), login.mqtt_client_id());
        self.ask(login, username, check, Refusal::WrongPassword).await
    }

    /// Puts an imported user's login under the service. It has `rights` already if the service has checked its password.
    pub(super) async fn delegate(
        &self,
        principal: Principal,
        user: &Account,
        login: &Login<'_>,
        rights: Option<Arc<dyn ServiceRights>>,
    ) -> Result<Principal, Refusal> {
        let rights = match rights {
            Some(rights) => rights,
            None => {
                let (service, _) = self.options.service.as_ref().ok_or(Refusal::Busy)?;
                let tags = user.profile().map(|profile| profile.tags.as_slice()).unwrap_or_default();
                let rights = service.authorize(&principal.username, login.password, login.mqtt_client_id(), tags).await;
                rights.map_err(|refusal| refusal_of(refusal, Refusal::WrongPassword))?
            }
        };
        principal.delegate();
        self.ask_about_connection(principal, login, rights).await
    }

    /// Asks about the virtual host and the Will.
    async fn ask_about_connection(
        &self,
        principal: Principal,
        login: &Login<'_>,
        rights: Arc<dyn ServiceRights>,
    ) -> Result<Principal, Refusal> {
        require(&*rights, ServiceAction::Connect(login.address), Refusal::NoVhostAccess).await?;
        let principal = principal.with_service(rights.clone());
        let Some(will) = login.will else { return Ok(principal) };
        match self.ask_about_will(&principal, &*rights, will).await {
            Err(Refusal::Will(refusal)) if self.options.rabbitmq_vhost.is_some() => {
                self.report_discarded_will(&principal, login, will, refusal);
                Ok(principal.without_will())
            }
            verdict => verdict.map(|()| principal),
        }
    }

    /// The service is asked only now, because a Will can be due on a node that never saw the login.
    async fn ask_about_will(
        &self,
        principal: &Principal,
        rights: &dyn ServiceRights,
        will: WillOf<'_>,
    ) -> Result<(), Refusal> {
        if let Some(rules) = &self.rules {
            rules.screen_topic(&principal.subject(), will.topic).map_err(Refusal::Will)?;
        }
        require(rights, ServiceAction::Publish(will.topic), Refusal::Will(PublishRefusal::NotGranted)).await
    }

    fn report_discarded_will(&self, who: &Principal, login: &Login<'_>, will: WillOf<'_>, refusal: PublishRefusal) {
        let Some(suppressed) = self.log.spend_for(refusal.as_str()) else { return };
        warn!(
            target: AUDIT,
            event = "will_refused",
            reason = refusal.as_str(),
            username = who.username,
            client_id = login.client_id,
            address = login.address.map(tracing::field::display),
            topic = excerpt(will.topic),
            suppressed,
            "refused"
        );
    }
}

impl Login<'_> {
    /// The Client Identifier that the service is told.
    fn mqtt_client_id(&self) -> Option<&str> {
        (!self.is_amqp).then_some(self.client_id)
    }
}

async fn require(rights: &dyn ServiceRights, action: ServiceAction<'_>, denial: Refusal) -> Result<(), Refusal> {
    rights.check(action).await.map_err(|refusal| refusal_of(refusal, denial))
}

fn refusal_of(refusal: ServiceRefusal, denial: Refusal) -> Refusal {
    match refusal {
        ServiceRefusal::Denied => denial,
        ServiceRefusal::Unavailable => Refusal::Busy,
    }
}

/// People may choose their own names in the service, so a name must not be able to spell another user's userid.
fn userid_of(username: &str) -> Result<UserId, Refusal> {
    UserId::new(&format!("ext-{:.32x}", Sha256::digest(username))).map_err(|_| Refusal::InvalidUserid)
}
