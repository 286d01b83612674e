//! Removes what a deleted user leaves behind: retained and delayed messages, and its presence.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};

use ciqadamq_core::{AUDIT, Revision, UserId, UserQuery};
use ciqadamq_session_state::{Command, Feature, Operation, State};
use tracing::info;

use super::{Owners, PAGE};
use crate::base::failure::Failure;
use crate::replica::Flush;

impl Owners {
    /// Schedules a check of each user that owns retained or delayed messages.
    pub(super) async fn recheck_owners_of_messages(&self) {
        let retaining = |state: &State, after: &str| -> Vec<Box<str>> {
            let names = state.retained_by_user().range::<str, _>((Excluded(after), Unbounded));
            names.take(PAGE).map(|(name, _)| name.clone()).collect()
        };
        let delaying =
            |state: &State, after: &str| state.delayed_users_after(after).take(PAGE).map(Into::into).collect();
        for next_page in [retaining, delaying] {
            let mut after = Some(Box::<str>::default());
            while let Some(last) = after {
                let mut page = self.sessions.replica().read(|state| next_page(state, &last));
                page.iter().for_each(|username| self.changed_users.recheck(username));
                after = page.pop();
                tokio::task::yield_now().await;
            }
        }
    }

    pub(super) async fn clear_messages_of(&self, username: &str, deleted_at: Option<Revision>) -> Result<(), Failure> {
        let Some(directory) = &self.directory else { return Ok(()) };
        let (retained, first_login) = self.sessions.replica().read(|state| {
            let topics = state.retained_by_user().get(username).filter(|_| self.retention.tracks_retained());
            let with_login = |topic: &str| Some((topic.to_owned(), state.retained_at(topic)?.owner.as_ref()?.login));
            let retained: Vec<_> = topics.into_iter().flatten().filter_map(|topic| with_login(topic)).collect();
            let delayed = state.delayed_logins(username).map(|owner| owner.login);
            let first_login = retained.iter().map(|(_, login)| *login).chain(delayed).min();
            (retained, first_login)
        });
        let Some(first_login) = first_login else { return Ok(()) };
        let revision = directory.revision();
        let is_absent = directory.get(username).map_err(Failure::other)?.is_none();
        let before = is_absent.then_some(revision).or(deleted_at);
        let Some(before) = before.filter(|before| first_login < *before) else { return Ok(()) };
        let revoke = Command::Revoke { username: username.into(), before, clear_retained: true };
        self.sessions.replica().propose(revoke, Flush::Now).await?.done().await?;
        for (topic, _) in retained.iter().filter(|(_, login)| *login < before) {
            self.env.metrics().retained_cleared.inc();
            info!(target: AUDIT, event = "retained_cleared", username, topic, "retained message of a deleted user cleared");
        }
        Ok(())
    }

    pub(super) async fn forget_presence(&self, userids: &BTreeSet<UserId>) -> Result<(), Failure> {
        let replica = self.sessions.replica();
        let Some(directory) = self.directory.as_ref().filter(|_| replica.has(Feature::ForgettingPresence)) else {
            return Ok(());
        };
        let mut last_commit = None;
        for userid in userids {
            tokio::task::consume_budget().await;
            let is_known = replica.read(|state| state.presence(userid.as_str()).last_seen.is_some());
            let query = UserQuery { userid: Some(userid.clone()), limit: 1, ..UserQuery::default() };
            if is_known && directory.list(&query).map_err(Failure::other)?.users.is_empty() {
                let operation = Operation::ForgetPresence(userid.as_str().into());
                last_commit = Some(replica.propose_operation(operation, None).await?);
            }
        }
        match last_commit {
            Some(commit) => commit.done().await.map(drop),
            None => Ok(()),
        }
    }
}
