//! Logs out, bans and erases userids.

use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{
    ExternalLogin, OperationError, Page, RecentLogins, Revision, SharedGroup, UserId, UseridStatus, Userids,
    filter_matches,
};
use ciqadamq_session_log::Durability;
use ciqadamq_session_state::{BANS_MAX, Operation, Refusal, Session, State, UseridChange};
use tokio::time::{sleep, timeout};

use super::{groups, lanes, recent_logins, retained, unavailable};
use crate::admin::connections::Connections;
use crate::base::failure::{COMMIT_WAIT, Failure};
use crate::replica::Replica;
use crate::sessions::access::logouts::{clearance_name, logout_in_force, secs};

/// The longest wait for the second of a logout to pass.
const CLEARANCE_WAIT: Duration = Duration::from_secs(5);
const CLOCK_POLL: Duration = Duration::from_millis(50);

#[async_trait]
impl Userids for Connections {
    fn userid_status(&self, userid: &str) -> UseridStatus {
        let replica = self.sessions().replica();
        replica.read(|state| describe(replica, state, userid))
    }

    fn is_banned(&self, userid: &str) -> bool {
        self.sessions().replica().read(|state| state.restriction(userid).banned_at.is_some())
    }

    async fn recent_logins(&self, userid: &UserId) -> Result<RecentLogins, OperationError> {
        recent_logins::list(self, userid).await
    }

    fn banned_userids(&self, after: &str, limit: usize) -> Page<UseridStatus> {
        let replica = self.sessions().replica();
        replica.read(|state| {
            let mut banned = state.bans_after(after);
            let items: Vec<_> = banned.by_ref().take(limit).map(|userid| describe(replica, state, userid)).collect();
            let next = banned.next().and(items.last()).map(|last| last.userid.clone());
            Page::new(items, next)
        })
    }

    fn groups_ending_with_userid(&self, userid: &str, limit: usize) -> Vec<SharedGroup> {
        let is_own = |session: &Session| session.owner.userid.as_deref() == Some(userid);
        let replica = self.sessions().replica();
        replica.read(|state| groups::ending_with_sessions(state, state.sessions_with_userid(userid), is_own, limit))
    }

    fn queues_with_sender(&self, userid: &str) -> Vec<(String, usize)> {
        self.sessions().replica().read(|state| lanes::queues_with_sender(state, userid))
    }

    fn external_login(&self, username: &str, client_id: &str) -> Option<ExternalLogin> {
        self.sessions().replica().read(|state| {
            let external = state.sessions_of(username).filter(|session| session.owner.login.is_external());
            let owner = &external.max_by_key(|session| (*session.client_id == *client_id, session.attach_epoch))?.owner;
            let mut login = ExternalLogin::default();
            login.userid = owner.userid.as_deref()?.into();
            login.superuser = owner.login == Revision::EXTERNAL_SUPERUSER;
            login.is_service_user = owner.login == Revision::SERVICE;
            Some(login)
        })
    }

    async fn log_out(&self, userid: &UserId) -> Result<(), OperationError> {
        Ok(change(self.started()?.replica(), userid.as_str(), UseridChange::LogOut).await?)
    }

    async fn clear_logout(&self, userid: &UserId) -> Result<(), OperationError> {
        Ok(clear_logout(self.started()?.replica(), userid.as_str()).await?)
    }

    async fn set_banned(&self, userid: &UserId, is_banned: bool) -> Result<(), OperationError> {
        let wanted = if is_banned { UseridChange::Ban } else { UseridChange::LiftBan };
        change(self.started()?.replica(), userid.as_str(), wanted).await.map_err(|failure| match failure {
            Failure::Refused(Refusal::TooManyBans) => {
                let reason = format!("cannot be set, because {BANS_MAX} userids are banned; lift some bans first");
                OperationError::Invalid { index: 0, field: "disabled", reason }
            }
            failure => failure.into(),
        })
    }

    async fn erase(&self, userid: &UserId, shared_filters: &[String]) -> Result<(), OperationError> {
        let broker = self.started()?;
        let erasure = UseridChange::Erase {
            shared_filters: shared_filters.iter().map(|filter| filter.as_str().into()).collect(),
        };
        change(broker.replica(), userid.as_str(), erasure).await?;
        recent_logins::forget(self, userid).await;
        if broker.retention().logs_retained() {
            return Ok(());
        }
        // Another plugin keeps the Retained Messages.
        let own_filter = format!("+/{userid}/#");
        let own = retained::list(broker, self.calls(), &own_filter, "", usize::MAX, usize::MAX).await;
        for message in own.map_err(unavailable)?.items {
            if !shared_filters.iter().any(|shared| filter_matches(shared, &message.topic)) {
                retained::delete(broker, self.calls(), &message.topic).await.map_err(unavailable)?;
            }
        }
        Ok(())
    }
}

async fn clear_logout(replica: &Replica, userid: &str) -> Result<(), Failure> {
    replica.refresh().await?;
    if replica.read(State::is_restoring) {
        return Err(Refusal::Restoring.into());
    }
    let in_force = || replica.read(|state| logout_in_force(state, userid));
    let Some(logout) = in_force() else { return Ok(()) };
    // The time of an entry is the leader's, so ask the log and not this node's clock.
    let next_second = async {
        while replica.read(State::time).is_some_and(|now| secs(now) <= secs(logout)) {
            sleep(CLOCK_POLL).await;
            replica.refresh().await?;
        }
        Ok::<(), Failure>(())
    };
    let is_ahead = |_| Failure::other("the time of the logout has not passed yet; check the clocks, and try again");
    timeout(CLEARANCE_WAIT, next_second).await.map_err(is_ahead)??;
    change(replica, &clearance_name(userid), UseridChange::LogOut).await?;
    match in_force() {
        None => Ok(()),
        Some(_) => Err(Failure::other("the userid was logged out again meanwhile")),
    }
}

/// Waits until a change is durable, and complete on every node.
async fn change(replica: &Replica, userid: &str, change: UseridChange) -> Result<(), Failure> {
    let operation = Operation::ChangeUserid(userid.into(), Box::new(change));
    replica.operate(operation).await?.done().await?.durable()?;
    let is_complete = || !replica.read(|state| state.is_logging_out(userid));
    if !replica.until(COMMIT_WAIT, is_complete).await {
        return Err(Failure::TimedOut);
    }
    replica.reach_everywhere(replica.read(State::applied)).await
}

fn describe(replica: &Replica, state: &State, userid: &str) -> UseridStatus {
    UseridStatus {
        userid: userid.into(),
        banned_at: state.restriction(userid).banned_at,
        logged_out_at: logout_in_force(state, userid),
        has_trusted_session: state.sessions_with_userid(userid).any(Session::is_trusted),
        is_in_memory: replica.log.config().durability == Durability::Memory,
    }
}
