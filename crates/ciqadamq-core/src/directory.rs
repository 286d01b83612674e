//! The user directory as the other parts see it.

use std::sync::Arc;

use async_trait::async_trait;
use thiserror::Error;

use crate::{Account, Applied, Command, Rejection, Revision, User, UserChange, UserId};

/// The directory is unavailable. The caller must deny the request.
#[derive(Debug, Clone, Error)]
#[error("user directory: {reason}")]
pub struct DirectoryError {
    /// The reason, for the operator's log.
    pub reason: String,
}

/// Why a change was not made. In every case but [`Unconfirmed`](ExecuteError::Unconfirmed) nothing was changed.
#[derive(Debug, Clone, Error)]
pub enum ExecuteError {
    /// The command conflicts with the user's record.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// Too many changes are waiting; try again.
    #[error("too many user changes are waiting")]
    Busy,
    /// No quorum, or the disk does not take writes; try again later.
    #[error("the user directory is not accepting changes: {0}")]
    Unavailable(String),
    /// The outcome is unknown: the change may have been made, or may still be. Read the user before retrying.
    #[error("the outcome of a user change is not known: {0}")]
    Unconfirmed(String),
}

/// Which users to list.
#[derive(Debug, Clone, Default)]
pub struct UserQuery {
    /// Only names that sort after this one.
    pub after: Option<String>,
    /// Only the names with this userid.
    pub userid: Option<UserId>,
    /// The most users to return. The caller must keep it reasonable.
    pub limit: usize,
    /// Return the stored users even if this node has not caught up, so they may be outdated.
    pub as_stored: bool,
}

/// One page of a listing, sorted by username (bytewise).
#[derive(Debug, Clone, Default)]
pub struct UserPage {
    /// The users.
    pub users: Vec<Arc<User>>,
    /// Set if there are more users. Pass it as `after`.
    pub next: Option<String>,
}

/// Facts for metrics and `/api/v1/cluster`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DirectoryStatus {
    /// The number of users.
    pub users: u64,
    /// The last applied change.
    pub revision: Revision,
    /// The size on disk, in bytes.
    pub bytes: u64,
    /// Why writes are refused, if they are.
    pub read_only: Option<String>,
}

/// Every user, readable locally, changed through one ordered history.
#[async_trait]
pub trait UserDirectory: Send + Sync {
    /// The record of `username`, from this node, without waiting for others. May touch the disk.
    fn get(&self, username: &str) -> Result<Option<Arc<User>>, DirectoryError>;

    /// Like [`Self::get`], with the permissions apart from the hash.
    ///
    /// The default splits the record at each call. A directory should keep its accounts, so that logins parse nothing.
    fn account(&self, username: &str) -> Result<Option<Account>, DirectoryError> {
        Ok(self.get(username)?.map(Account::new))
    }

    /// A page of users in order.
    fn list(&self, query: &UserQuery) -> Result<UserPage, DirectoryError>;

    /// Waits until reads show every change that any node acknowledged before this call. Otherwise a read may miss a
    /// change that was made while this node was unreachable.
    ///
    /// # Errors
    /// If that cannot be confirmed now.
    async fn up_to_date(&self) -> Result<(), DirectoryError> {
        Ok(())
    }

    /// Makes a change. When it returns `Ok` the change is on disk and every observer has been told.
    async fn execute(&self, command: Command) -> Result<Applied, ExecuteError>;

    /// The last applied change. Read it *before* a record to know what a login was based on.
    fn revision(&self) -> Revision;

    /// Tells `observer` of every change from now on.
    fn observe(&self, observer: Arc<dyn UserObserver>);

    /// Facts for the operator.
    fn status(&self) -> DirectoryStatus;
}

/// Is notified of every change, in the order of revisions, before the change is acknowledged.
pub trait UserObserver: Send + Sync {
    /// Reports one change. The method must not block, and must not call back into the directory's `execute`.
    fn user_changed(&self, change: &UserChange);

    /// The last user name with this userid was deleted, or has another userid now. It follows [`Self::user_changed`].
    fn userid_removed(&self, _userid: &UserId) {}

    /// Whether this observer revokes the principals of open connections. Such an observer is notified before the
    /// others, so that any work that they start finds those principals revoked.
    fn revokes_principals(&self) -> bool {
        false
    }
}
