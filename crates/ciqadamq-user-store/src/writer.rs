//! The one thread that changes users.
//!
//! It takes a batch of waiting commands, applies it, makes it durable with one fsync, notifies the observers and
//! responds. The next batch collects during that fsync. Under load many commands thus share an fsync, and a single
//! command is never delayed.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::Receiver;

use ciqadamq_core::{
    Applied, Command, DirectoryError, ExecuteError, Rejection, Revision, User, UserChange, UserObserver,
};
use parking_lot::RwLock;
use tokio::sync::oneshot;

use crate::error::StoreError;
use crate::records::Records;
use crate::state_machine::{AppliedBatch, Changed, StateMachine};

/// The most user names in the log line about a discarded history.
const NAMES_LOGGED: usize = 50;

/// Where the outcome of a command goes.
pub(crate) type Responder = oneshot::Sender<Result<Applied, ExecuteError>>;

/// Records to install.
pub(crate) type Source = Box<dyn Iterator<Item = Result<Arc<User>, DirectoryError>> + Send>;

/// What the writer is asked to do.
pub(crate) enum Job {
    /// One change.
    Execute(Command, Responder),
    /// Changes of the replicated log, and its state after them.
    Agreed(Vec<Command>, Vec<u8>, AgreedResponder),
    /// Replaces all users, and optionally the state of the replicated log.
    Install(Revision, Source, Option<Vec<u8>>, Responder),
    /// Replaces all users with those of another history, because this one has diverged.
    Discard(Revision, Source, Vec<u8>, Responder),
    /// One step of rewriting the files. The response says whether it was the last.
    Rewrite(oneshot::Sender<Result<bool, StoreError>>),
}

/// Receives one outcome for each committed command, or the reason why none could be written.
pub(crate) type AgreedResponder = oneshot::Sender<Result<Vec<Result<Applied, Rejection>>, StoreError>>;

/// Statistics since the store was opened.
#[derive(Default)]
pub(crate) struct Tally {
    pub(crate) commits: AtomicU64,
    pub(crate) applied: AtomicU64,
    pub(crate) rejected: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) busy: AtomicU64,
}

/// Adds to a counter; the order of counts among each other does not matter.
pub(crate) fn count(counter: &AtomicU64, n: usize) {
    counter.fetch_add(n as u64, Ordering::Relaxed);
}

/// The observers of user changes.
pub(crate) type Observers = RwLock<Vec<Arc<dyn UserObserver>>>;

/// The thread's state.
pub(crate) struct Writer {
    pub(crate) machine: StateMachine,
    pub(crate) records: Arc<Records>,
    pub(crate) observers: Arc<Observers>,
    pub(crate) tally: Arc<Tally>,
    pub(crate) batch: usize,
    /// The last revision of a discarded history. Logins up to it prove nothing about the present one.
    pub(crate) discarded_until: Revision,
}

impl Writer {
    /// Works until the queue is closed and empty.
    pub(crate) fn run(mut self, jobs: Receiver<Job>) {
        while let Ok(first) = jobs.recv() {
            let (mut commands, mut responders) = (Vec::new(), Vec::new());
            let mut next = Some(first);
            // Any other job ends the batch and runs after it, which keeps the order of the queue.
            let other = loop {
                match next {
                    Some(Job::Execute(command, responder)) => {
                        commands.push(command);
                        responders.push(responder);
                    }
                    other => break other,
                }
                if commands.len() >= self.batch {
                    break None;
                }
                next = jobs.try_recv().ok();
            };
            if !commands.is_empty() {
                self.execute(&commands, responders);
            }
            match other {
                Some(Job::Agreed(commands, raft_state, responder)) => self.agreed(&commands, &raft_state, responder),
                Some(Job::Install(last, source, raft_state, responder)) => {
                    self.install(last, source, raft_state.as_deref(), responder);
                }
                Some(Job::Discard(last, source, raft_state, responder)) => {
                    respond(responder, self.discard(last, source, &raft_state).map_err(ExecuteError::from));
                }
                Some(Job::Rewrite(responder)) => {
                    let step = self.recover(false).and_then(|()| self.guarded(StateMachine::continue_rewrite));
                    // The caller may have stopped waiting.
                    let _ = responder.send(step);
                }
                Some(Job::Execute(..)) | None => {}
            }
        }
        self.machine.close();
    }

    fn execute(&mut self, commands: &[Command], responders: Vec<Responder>) {
        match self.apply(commands, None) {
            Ok(batch) => {
                for (responder, result) in responders.into_iter().zip(batch.results) {
                    respond(responder, result.map_err(ExecuteError::Rejected));
                }
            }
            Err(reason) => {
                count(&self.tally.failed, commands.len());
                tracing::warn!(commands = commands.len(), %reason, "user changes refused");
                for responder in responders {
                    respond(responder, Err(reason.clone().into()));
                }
            }
        }
    }

    /// Applies commands that the replicated log has committed. They cannot be refused, only delayed.
    fn agreed(&mut self, commands: &[Command], raft_state: &[u8], responder: AgreedResponder) {
        let outcome = self.apply(commands, Some(raft_state));
        if let Err(reason) = &outcome {
            count(&self.tally.failed, commands.len());
            tracing::error!(commands = commands.len(), %reason, "committed user changes cannot be written");
        }
        // The caller may have stopped waiting. The changes still apply.
        let _ = responder.send(outcome.map(|batch| batch.results));
    }

    fn apply(&mut self, commands: &[Command], raft_state: Option<&[u8]>) -> Result<AppliedBatch, StoreError> {
        self.recover(raft_state.is_some())?;
        let first = Revision(self.machine.last_applied().0 + 1);
        let batch = self.guarded(|machine| machine.apply_batch(first, commands, raft_state))?;
        count(&self.tally.commits, 1);
        count(&self.tally.applied, batch.changes.len());
        count(&self.tally.rejected, commands.len() - batch.changes.len());
        for change in &batch.changes {
            self.tell(change);
        }
        self.tell_removed_userids();
        Ok(batch)
    }

    fn install(&mut self, last: Revision, mut source: Source, raft_state: Option<&[u8]>, responder: Responder) {
        let install = |machine: &mut StateMachine| machine.install_snapshot(last, &mut source, raft_state);
        let outcome = self.recover(false).and_then(|()| self.guarded(install));
        match outcome {
            Ok(changed) => {
                count(&self.tally.commits, 1);
                tracing::info!(revision = last.0, changed = changed.len(), "users replaced by a snapshot");
                self.tell_all(changed);
                respond(responder, Ok(Applied { revision: last }));
            }
            Err(reason) => {
                tracing::warn!(revision = last.0, %reason, "snapshot not installed");
                respond(responder, Err(reason.into()));
            }
        }
    }

    fn discard(&mut self, last: Revision, mut source: Source, raft_state: &[u8]) -> Result<Applied, StoreError> {
        self.recover(false)?;
        let discarded = self.machine.last_applied();
        let changed = self.guarded(|machine| machine.replace(last, &mut source, Some(raft_state)))?;
        count(&self.tally.commits, 1);
        self.discarded_until = self.discarded_until.max(discarded);
        let usernames: Vec<_> = changed.iter().take(NAMES_LOGGED).map(|(_, username)| username.as_str()).collect();
        tracing::error!(
            discarded_revision = discarded.0,
            revision = last.0,
            differing = changed.len(),
            ?usernames,
            "users replaced by the cluster's; acknowledged changes of the differing users may be lost"
        );
        for (revision, username) in changed {
            let after = self.records.get(username.as_str());
            let change = UserChange { revision, username, after };
            self.revoke_discarded_logins(&change);
            self.notify(&change);
        }
        Ok(Applied { revision: last })
    }

    /// Shows observers the user as valid only after the discarded history, which ends the connections from that history.
    /// A deletion would do that too, but would also clear the user's retained messages.
    fn revoke_discarded_logins(&self, change: &UserChange) {
        let Some(user) = &change.after else { return };
        let valid_from = user.valid_from.max(Revision(self.discarded_until.0 + 1));
        let after = Some(Arc::new(User { valid_from, ..User::clone(user) }));
        self.notify(&UserChange { after, ..change.clone() });
    }

    fn recover(&mut self, agreed: bool) -> Result<(), StoreError> {
        let changed = self.guarded(|machine| machine.recover(agreed))?;
        self.tell_all(changed);
        Ok(())
    }

    /// Catches the panic that sled raises on inconsistent files. The store becomes read-only, but the thread survives
    /// to respond.
    fn guarded<T>(&mut self, f: impl FnOnce(&mut StateMachine) -> Result<T, StoreError>) -> Result<T, StoreError> {
        catch_unwind(AssertUnwindSafe(|| f(&mut self.machine))).unwrap_or_else(|_| Err(self.machine.give_up()))
    }

    fn tell_all(&self, changed: Changed) {
        for (revision, username) in changed {
            let after = self.records.get(username.as_str());
            self.tell(&UserChange { revision, username, after });
        }
        self.tell_removed_userids();
    }

    fn tell_removed_userids(&self) {
        for userid in self.records.take_removed_userids() {
            let observers = self.observers.read().clone();
            for observer in observers {
                if catch_unwind(AssertUnwindSafe(|| observer.userid_removed(&userid))).is_err() {
                    tracing::error!(%userid, "observer of user changes panicked");
                }
            }
        }
    }

    fn tell(&self, change: &UserChange) {
        // By its revision alone, this change would not reach a login from the discarded history.
        if change.after.as_ref().is_some_and(|user| user.revision <= self.discarded_until) {
            self.revoke_discarded_logins(change);
        }
        self.notify(change);
    }

    fn notify(&self, change: &UserChange) {
        let observers = self.observers.read().clone();
        for observer in observers {
            if catch_unwind(AssertUnwindSafe(|| observer.user_changed(change))).is_err() {
                tracing::error!(username = %change.username, revision = change.revision.0, "observer of user changes panicked");
            }
        }
    }
}

fn respond(responder: Responder, result: Result<Applied, ExecuteError>) {
    // The caller may have stopped waiting. Its change still applies.
    let _ = responder.send(result);
}
