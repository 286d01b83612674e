//! The state machine that applies commands to the records.
//!
//! **Revisions.** Every command takes the next revision, even if it is rejected. A revision therefore depends only on
//! the command's position in the history, as in a replicated log. [`ciqadamq_core::decide`] alone determines a
//! command's effect.
//!
//! **Durability.** A batch of commands is one sled batch, with the records and the last revision, and one fsync.
//! Readers see all of it once it is durable, and none of it before that or after a failure.
//!
//! **After a failed write** sled is unusable, and the batch is either completely on disk or not at all. If the disk was
//! full or over quota, the database is reopened before the next change. If it then contains the batch, the batch is
//! published as usual. After any other error, especially from fsync, the kernel's view of the file cannot be trusted,
//! so changes are refused until a restart. Reads are not affected.
//!
//! The writer thread owns the only [`StateMachine`], and all writes go through it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ciqadamq_core::{
    Account, Applied, Command, Decision, DirectoryError, Rejection, Revision, User, UserChange, Username, decide,
};
use sled::{Batch, Tree};

use crate::database::Database;
use crate::error::{StoreError, WriteError};
use crate::records::{Images, Records, Users, differences};
use crate::{OpenError, StoreConfig, codec, disk};

/// Records written at once while a snapshot is installed.
const INSTALL_CHUNK: usize = 1000;

/// Time between attempts to open the database again.
const REOPEN_EVERY: Duration = Duration::from_secs(1);

/// The writer's side of the users.
pub(crate) struct StateMachine {
    config: StoreConfig,
    records: Arc<Records>,
    database: State,
}

enum State {
    Open(Box<Database>),
    /// The database will be reopened, but not before `retry_at`.
    Broken {
        retry_at: Instant,
        error: StoreError,
    },
    /// The database stays closed until a restart.
    GivenUp {
        error: StoreError,
    },
}

/// What a batch of commands did.
pub(crate) struct AppliedBatch {
    /// One result for each command, in order.
    pub(crate) results: Vec<Result<Applied, Rejection>>,
    /// The changes, in order of revision.
    pub(crate) changes: Vec<UserChange>,
}

/// The users whose records have changed, in order of revision.
pub(crate) type Changed = Vec<(Revision, Username)>;

impl StateMachine {
    /// Opens or makes the database.
    pub(crate) fn open(config: StoreConfig) -> Result<(Self, Arc<Records>), OpenError> {
        config.check()?;
        let (database, contents) = Database::open(&config)?;
        let records = Arc::new(Records::new(contents.users, contents.last));
        records.set_raft_state(contents.raft);
        Ok((Self { config, records: records.clone(), database: State::Open(Box::new(database)) }, records))
    }

    /// The revision of the last command, applied or rejected.
    pub(crate) fn last_applied(&self) -> Revision {
        self.records.revision()
    }

    /// Checks that changes can be written, and reopens the database if a retry is due. Returns any changes that were
    /// reported as failed but turn out to be on disk.
    ///
    /// `agreed` changes are already in the replicated log. They may use the reserve of free space, because refusing
    /// them would only delay them.
    pub(crate) fn recover(&mut self, agreed: bool) -> Result<Changed, StoreError> {
        if let State::GivenUp { error } = &self.database {
            return Err(error.clone());
        }
        // Detect a full disk before sled does, so that the database needs no recovery.
        if !agreed && let Some(low_space) = disk::space_problem(&self.config.path) {
            return Err(low_space.into());
        }
        match &self.database {
            State::Broken { retry_at, error } if Instant::now() < *retry_at => return Err(error.clone()),
            State::Broken { .. } => {}
            _ => return Ok(Changed::new()),
        }
        match Database::open(&self.config) {
            Ok((database, contents)) => {
                let (users, last) = (contents.users, contents.last);
                let changed = self.records.with_view(|view| differences(&view.users, &users, last));
                if !changed.is_empty() {
                    self.records.replace(users, last);
                }
                self.records.set_raft_state(contents.raft);
                self.records.set_fault(None);
                self.database = State::Open(Box::new(database));
                tracing::info!(path = %self.config.path.display(), "user store accepts changes again");
                Ok(changed)
            }
            Err(error) => {
                let error = StoreError::Reopen(Arc::new(error));
                self.database = State::Broken { retry_at: Instant::now() + REOPEN_EVERY, error: error.clone() };
                self.records.set_fault(Some(error.to_string()));
                Err(error)
            }
        }
    }

    /// Applies commands with the revisions `first`, `first + 1`, ...; each sees what those before it did.
    ///
    /// `first` must be beyond [`last_applied`](Self::last_applied); it may leave a gap, as a log does that also holds
    /// other things than commands. On `Err` nothing has changed for any reader.
    ///
    /// `raft_state` is written in the same batch, so that it always matches the users. `commands` may be empty.
    pub(crate) fn apply_batch(
        &mut self,
        first: Revision,
        commands: &[Command],
        raft_state: Option<&[u8]>,
    ) -> Result<AppliedBatch, StoreError> {
        let mut last = self.last_applied();
        if first <= last {
            return Err(StoreError::AlreadyApplied { first, last });
        }
        let mut after = Images::new();
        let mut applied = AppliedBatch { results: Vec::with_capacity(commands.len()), changes: Vec::new() };
        for (command, revision) in commands.iter().zip(first.0..) {
            last = Revision(revision);
            let username = command.username();
            let before = match after.get(username) {
                Some(staged) => staged.clone(),
                None => self.records.get(username.as_str()),
            };
            match decide(before.as_deref(), command, last) {
                Err(rejection) => applied.results.push(Err(rejection)),
                Ok(decision) => {
                    let user = match decision {
                        Decision::Write(user) => Some(Arc::new(user)),
                        Decision::Remove => None,
                    };
                    after.insert(username.clone(), user.clone());
                    applied.results.push(Ok(Applied { revision: last }));
                    applied.changes.push(UserChange { revision: last, username: username.clone(), after: user });
                }
            }
        }

        let mut batch = Batch::default();
        for (username, after) in &after {
            match after {
                Some(user) => batch.insert(codec::user_key(username), codec::encode(user)?),
                None => batch.remove(codec::user_key(username)),
            }
        }
        batch.insert(codec::APPLIED, &codec::encode_revision(last));
        if let Some(state) = raft_state {
            batch.insert(codec::RAFT, state);
            let begun = self.database()?.begin_replication();
            begun.map_err(|e| self.fail(e))?;
        }
        let committed = self.database()?.commit(batch, last);
        committed.map_err(|e| self.fail(e))?;
        self.records.publish(last, after);
        if let Some(state) = raft_state {
            self.records.set_raft_state(Some(state.to_vec()));
        }
        Ok(applied)
    }

    /// Replaces all records by those of a snapshot, in order of names. All or nothing, also through a crash.
    pub(crate) fn install_snapshot(
        &mut self,
        last: Revision,
        records: &mut dyn Iterator<Item = Result<Arc<User>, DirectoryError>>,
        raft_state: Option<&[u8]>,
    ) -> Result<Changed, StoreError> {
        if last < self.last_applied() {
            // Sessions carry the revision of their login, so going back to an older revision could undo a revocation.
            return Err(StoreError::OutdatedSnapshot { ends_at: last, applied: self.last_applied() });
        }
        self.replace(last, records, raft_state)
    }

    /// Like [`Self::install_snapshot`], for a different history, which may end at an earlier revision.
    pub(crate) fn replace(
        &mut self,
        last: Revision,
        records: &mut dyn Iterator<Item = Result<Arc<User>, DirectoryError>>,
        raft_state: Option<&[u8]>,
    ) -> Result<Changed, StoreError> {
        if raft_state.is_some() {
            let begun = self.database()?.begin_replication();
            begun.map_err(|e| self.fail(e))?;
        }
        let begun = self.database()?.begin_generation();
        let tree = begun.map_err(|e| self.fail(e))?;
        let users = self.fill(&tree, last, records, raft_state)?;
        let changed = self.records.with_view(|view| differences(&view.users, &users, last));
        if last < self.last_applied() {
            let lowered = self.database()?.lower_watermark(last);
            lowered.map_err(|e| self.fail(e))?;
        }
        let finished = self.database()?.finish_generation(tree, last);
        finished.map_err(|e| self.fail(e))?;
        self.records.replace(users, last);
        self.records.set_raft_state(raft_state.map(<[u8]>::to_vec));
        Ok(changed)
    }

    /// Takes one step of rewriting the database's files. Returns `true` once they hold only the present records.
    pub(crate) fn continue_rewrite(&mut self) -> Result<bool, StoreError> {
        let path = self.config.path.clone();
        let step = self.database()?.continue_rewrite(&path);
        let Some(copy) = step.map_err(|error| StoreError::Rewrite(Arc::new(error)))? else { return Ok(false) };
        let closed = State::GivenUp { error: StoreError::Write(Arc::new(WriteError::Panicked)) };
        if let State::Open(database) = std::mem::replace(&mut self.database, closed) {
            let replaced = database.replace_files(copy, &self.config, self.last_applied());
            let replaced = replaced.map_err(|error| self.fail(WriteError::Replacement(error)))?;
            self.database = State::Open(Box::new(replaced));
        }
        Ok(true)
    }

    /// Flushes and closes the database.
    pub(crate) fn close(mut self) {
        if let State::Open(database) = &mut self.database
            && let Err(reason) = database.sync()
        {
            tracing::error!(%reason, "user store not flushed; acknowledged changes are already on disk");
        }
    }

    /// Takes no more changes, because the database has panicked.
    pub(crate) fn give_up(&mut self) -> StoreError {
        self.fail(WriteError::Panicked)
    }

    fn database(&mut self) -> Result<&mut Database, StoreError> {
        match &mut self.database {
            State::Open(database) => Ok(database),
            State::Broken { error, .. } | State::GivenUp { error } => Err(error.clone()),
        }
    }

    fn fail(&mut self, cause: WriteError) -> StoreError {
        let may_reopen = cause.may_reopen();
        let error = StoreError::Write(Arc::new(cause));
        tracing::error!(path = %self.config.path.display(), reason = %error, "user store is not writable");
        self.records.set_fault(Some(error.to_string()));
        let next = match may_reopen {
            true => State::Broken { retry_at: Instant::now(), error: error.clone() },
            false => State::GivenUp { error: error.clone() },
        };
        match std::mem::replace(&mut self.database, next) {
            // sled syncs when it is dropped, and panics if that fails. The panic is harmless, because this instance is
            // discarded anyway.
            State::Open(database) if may_reopen => drop(catch_unwind(AssertUnwindSafe(|| drop(database)))),
            // After a permanent error, do not even sync. The lock stays held until the process exits.
            State::Open(database) => std::mem::forget(database),
            State::Broken { .. } | State::GivenUp { .. } => {}
        }
        error
    }

    fn fill(
        &mut self,
        tree: &Tree,
        last: Revision,
        records: &mut dyn Iterator<Item = Result<Arc<User>, DirectoryError>>,
        raft_state: Option<&[u8]>,
    ) -> Result<Users, StoreError> {
        let mut users = Users::new();
        let mut head = Batch::default();
        head.insert(codec::APPLIED, &codec::encode_revision(last));
        if let Some(state) = raft_state {
            head.insert(codec::RAFT, state);
        }
        tree.apply_batch(head).map_err(|e| self.fail(e.into()))?;
        loop {
            // Check for each chunk, because a large snapshot can fill the disk.
            disk::space_problem(&self.config.path).map_or(Ok(()), Err)?;
            let (mut batch, before) = (Batch::default(), users.len());
            for user in records.take(INSTALL_CHUNK) {
                let user = user.map_err(StoreError::UnreadableSnapshot)?;
                if users.last_key_value().is_some_and(|(previous, _)| user.username <= *previous) {
                    return Err(StoreError::OutOfOrder { username: user.username.clone() });
                }
                if user.revision > last {
                    return Err(StoreError::BeyondSnapshot { username: user.username.clone() });
                }
                batch.insert(codec::user_key(&user.username), codec::encode(&user)?);
                users.insert(user.username.clone(), Account::new(user));
            }
            if users.len() == before {
                return Ok(users);
            }
            tree.apply_batch(batch).map_err(|e| self.fail(e.into()))?;
        }
    }
}
