//! Applies a user's current rights to what it has left in the log: subscriptions, delayed messages and queues.

use ciqadamq_core::{ExchangeName, Identity, Subject, names_event};
use ciqadamq_session_state::{Creator, Feature, Operation, Owner, Refusal, Request};

use super::{Owners, Standing};
use crate::base::failure::Failure;
use crate::replica::Flush;
use crate::sessions::access::kept;

/// Stands for `{client_id}` in the rules that judge a dead letter, which has no client.
const NO_CLIENT_ID: &str = "{client_id}";

impl Owners {
    /// Removes the subscriptions that an offline session may no longer have.
    ///
    /// A user without topic permissions may be about to get new ones. Its session is therefore suspended instead: it
    /// keeps its subscriptions, and causes no events.
    pub(super) async fn apply_rights(&self, client_id: &str) -> Result<(), Failure> {
        let replica = self.sessions.replica();
        let found = replica.read(|state| {
            let session = state.session(client_id).filter(|session| session.connection().is_none())?;
            let id = (session.handle(), session.identity());
            Some((id, session.owner.clone(), session.subscriptions.to_vec(), session.is_suspended()))
        });
        let Some(((handle, identity), owner, subscriptions, is_suspended)) = found else { return Ok(()) };
        let (who, must_suspend) = match self.judge(client_id, &owner) {
            (who, Standing::Valid) => (who, false),
            (who, Standing::Kept) => {
                let lacks_row = kept::lacks_topic_row(&who);
                // Without a principal, `may_keep` takes the rights from the user's record in the directory.
                (Identity { principal: None, ..who }, lacks_row)
            }
            (_, Standing::Revoked | Standing::Unknown) => return Ok(()),
        };
        let mut last_commit = None;
        for subscription in subscriptions {
            if !must_suspend && !self.may_keep(&who, &subscription) {
                let request = Request::Unsubscribe(subscription.key);
                last_commit = Some(replica.change_session((handle, identity), request, Flush::Later).await?);
            }
        }
        if must_suspend != is_suspended && replica.has(Feature::Suspension) {
            let operation = Operation::Suspend(handle, must_suspend);
            last_commit = Some(replica.propose_operation(operation, Some(identity)).await?);
        }
        let Some(commit) = last_commit else { return Ok(()) };
        match commit.done().await {
            // The client has connected meanwhile, which checks its subscriptions too.
            Ok(_) | Err(Failure::Refused(Refusal::Stale)) => Ok(()),
            Err(failure) => Err(failure),
        }
    }

    /// Waits until this node has applied every acknowledged change to the user directory.
    pub(crate) async fn catch_up_with_users(&self) -> Result<(), Failure> {
        let Some(directory) = &self.directory else { return Ok(()) };
        directory.up_to_date().await.map_err(Failure::other)
    }

    /// Whether a dead letter may enter the MQTT exchange with `key`.
    ///
    /// If the message came from the MQTT exchange, `read_key` is the key that it had there, and the creator of its
    /// queue must be allowed to read that key too. The creator could otherwise send other users' messages to a topic of
    /// its own.
    pub(crate) fn may_dead_letter(
        &self,
        creator: &Creator,
        key: &str,
        read_key: Option<&str>,
    ) -> Result<bool, Failure> {
        if key.starts_with('$') {
            return Ok(false);
        }
        let has_reserved_origin = read_key.is_some_and(|key| key.starts_with('$'));
        let has_acl = self.env.settings().has_acl;
        let (admission, user) = match (creator, self.admission().zip(self.directory.as_ref())) {
            (Creator::Administrator, _) => return Ok(true),
            (Creator::User(name), Some((admission, directory))) => {
                (admission, directory.account(name).map_err(Failure::other)?)
            }
            _ => return Ok(!has_acl && !has_reserved_origin),
        };
        let Some(user) = user.filter(|user| !user.disabled && !self.is_banned(user.userid.as_str())) else {
            return Ok(false);
        };
        if user.superuser {
            return Ok(true);
        }
        let subject = Subject::of(&user, NO_CLIENT_ID);
        let may_use_keys = match user.permissions() {
            _ if !has_acl => true,
            Some(own) => {
                own.write_to(&subject, &ExchangeName::Mqtt, key).allowed
                    && read_key.is_none_or(|key| own.read(&subject, key).allowed)
            }
            // A native user may not use dead-lettering.
            None => false,
        };
        Ok(may_use_keys && !has_reserved_origin && admission.may_publish(&user, NO_CLIENT_ID, &key.replace('.', "/")))
    }

    /// Whether the owner of a delayed message may still publish it. A changed password does not cancel it.
    pub(crate) fn may_publish(&self, owner: &Owner, client_id: &str, topic: &str) -> Result<bool, Failure> {
        let Some((admission, directory)) = self.admission().zip(self.directory.as_ref()) else { return Ok(true) };
        if owner.userid.as_deref().is_some_and(|userid| self.is_banned(userid)) {
            return Ok(false);
        }
        if owner.login.is_external() {
            return Ok(self.judge(client_id, owner).1 != Standing::Revoked);
        }
        if directory.revision() < owner.login {
            return Err(Failure::other("the user directory is behind"));
        }
        let user = directory.account(&owner.username).map_err(Failure::other)?;
        let user = user.filter(|user| user.superuser || !names_event(topic));
        // A service user's HTTP service already allowed the message when the broker accepted it.
        let is_service_user = || self.judge(client_id, owner).0.principal.is_some_and(|who| who.service().is_some());
        let user = user.filter(|user| !user.disabled);
        Ok(user.is_some_and(|user| admission.may_publish(&user, client_id, topic) || is_service_user()))
    }

    pub(super) fn is_banned(&self, userid: &str) -> bool {
        self.sessions.replica().read(|state| state.restriction(userid).banned_at.is_some())
    }
}
