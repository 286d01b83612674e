//! Dispatches the calls, and keeps the running transfers.

mod awaiting;
mod backup;
mod early_sessions;
mod import;
mod restore;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use async_trait::async_trait;
use ciqadamq_core::{
    AUDIT, ApiScope, Command, Condition, Health, InternalService, NewValues, PasswordHashing, ServiceError,
    UserDirectory, watched,
};
use ciqadamq_session_log::{Commits, SessionLog};
use ciqadamq_session_state::Blob;
use postcard::to_stdvec;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::info;

use self::backup::Backup;
use self::restore::Upload;
use crate::BackupAge;
use crate::protocol::{Call, RestoreOptions, Transfer};

const IDLE_MAX: Duration = Duration::from_secs(60);
const CHECK_EVERY: Duration = Duration::from_secs(1);
const CONDITION: &str = "restore";
const UNFINISHED: &str = "clients are refused until the restore is complete; if it was interrupted, run `ciqadamq restore` again with the same file";
const AWAITING: &str = "the node awaits a restore, or is still starting; see `ciqadamq status`";

/// The parts that the service works on.
pub struct BackupDeps {
    /// The users.
    pub directory: Arc<dyn UserDirectory>,
    /// Hashes imported passwords.
    pub passwords: Arc<dyn PasswordHashing>,
    /// The sessions.
    pub log: Arc<SessionLog>,
    /// Changes the sessions.
    pub commits: Arc<dyn Commits>,
    /// Reports an unfinished restore.
    pub health: Arc<Health>,
    /// Learns of each complete backup and restore.
    pub age: Arc<BackupAge>,
    /// Whether the session log keeps the Retained Messages.
    pub logs_retained: bool,
}

/// Responds to [`Call`]s.
pub struct BackupService {
    deps: BackupDeps,
    backup: Slot<Backup>,
    /// The last backup that was read to its end, until its reader has stored it.
    unconfirmed: Mutex<Option<Transfer>>,
    restore: Slot<Upload>,
}

/// One call's access to the node, with the caller for the audit log.
struct Context<'a> {
    deps: &'a BackupDeps,
    by: &'a str,
    peer: &'a str,
}

/// Holds a running transfer between its calls. Each call takes the transfer out and puts it back on success, so a call
/// that fails or is cancelled ends the transfer.
struct Slot<T>(Mutex<Option<(Transfer, Instant, T)>>);

impl BackupService {
    /// Creates the service, and starts a task that expires idle transfers and reports an unfinished restore. The task
    /// ends with the service.
    pub fn start(deps: BackupDeps) -> Arc<Self> {
        let service = Arc::new(Self {
            deps,
            backup: Slot(Mutex::default()),
            unconfirmed: Mutex::default(),
            restore: Slot(Mutex::default()),
        });
        tokio::spawn(watched("unfinished backups", maintain(Arc::downgrade(&service))));
        service
    }

    async fn respond(&self, call: Call, options: RestoreOptions, context: &Context<'_>) -> anyhow::Result<Vec<u8>> {
        // A scheduled backup of the empty cluster would replace the file that is about to be restored.
        let needs_data = matches!(call, Call::Backup | Call::Import { .. });
        ensure!(!needs_data || !self.deps.health.awaits_restore(), AWAITING);
        let response = match call {
            Call::Backup => to_stdvec(&self.backup.begin(Backup::take(context).await?).await),
            Call::Read(id) => {
                let mut backup = self.backup.take(id).await?;
                let (piece, backup) = spawn_blocking(move || anyhow::Ok((backup.next_piece()?, backup))).await??;
                if piece.is_empty() {
                    *self.unconfirmed.lock().await = Some(id);
                } else {
                    self.backup.put_back(id, backup).await;
                }
                to_stdvec(&Blob(piece.into()))
            }
            Call::Saved(id) => {
                let confirmed = self.unconfirmed.lock().await.take_if(|read| *read == id);
                confirmed.context("this backup was not read to its end, or another has followed it")?;
                self.deps.age.note_backup().await;
                to_stdvec(&())
            }
            Call::Restore(backup, summary) => {
                to_stdvec(&match Upload::begin(context, backup, summary, options).await? {
                    Some(upload) => Some(self.restore.begin(upload).await),
                    None => None,
                })
            }
            Call::Write(id, piece) => {
                let mut upload = self.restore.take(id).await?;
                let is_complete = upload.write(context, &piece.0).await?;
                if is_complete {
                    // The file holds all that the cluster has now, however old it is.
                    self.deps.age.note_backup().await;
                } else {
                    self.restore.put_back(id, upload).await;
                }
                to_stdvec(&is_complete)
            }
            Call::Import { rows, mode, skip_existing } => to_stdvec(&context.import(rows, mode, skip_existing).await?),
        };
        Ok(response?)
    }
}

#[async_trait]
impl InternalService for BackupService {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        self.call_from(body, "", "").await
    }

    async fn call_from(&self, body: Vec<u8>, by: &str, peer: &str) -> Result<Vec<u8>, ServiceError> {
        let invalid =
            |_| ServiceError::BadRequest("invalid request; use the same version of ciqadamq as the node".into());
        let (call, rest) = postcard::take_from_bytes(&body).map_err(invalid)?;
        let options =
            if rest.is_empty() { RestoreOptions::default() } else { postcard::from_bytes(rest).map_err(invalid)? };
        let response = self.respond(call, options, &Context { deps: &self.deps, by, peer }).await;
        response.map_err(|error| ServiceError::Unavailable(format!("{error:#}")))
    }

    fn scope_of(&self, body: &[u8]) -> Option<ApiScope> {
        let is_of_backup = matches!(postcard::from_bytes(body), Ok(Call::Backup | Call::Read(_) | Call::Saved(_)));
        Some(if is_of_backup { ApiScope::Backup } else { ApiScope::Admin })
    }
}

impl Context<'_> {
    /// Runs as a task, so that a caller who disconnects cannot separate the change from its audit event.
    async fn change(&self, event: &'static str, detail: String, command: Command) -> anyhow::Result<()> {
        let (directory, by, peer) = (self.deps.directory.clone(), self.by.to_owned(), self.peer.to_owned());
        let task = tokio::spawn(async move {
            let username = command.username().clone();
            let NewValues { userid, superuser, admin, disabled, permissions, .. } = command.new_values();
            let revision = directory.execute(command).await.with_context(|| format!("user `{username}`"))?.revision;
            info!(
                target: AUDIT, event, %username, detail, %revision, by, %peer,
                userid, superuser, admin, disabled, permissions, "user changed"
            );
            Ok(())
        });
        task.await?
    }
}

impl<T> Slot<T> {
    async fn begin(&self, transfer: T) -> Transfer {
        let id = rand::random();
        *self.0.lock().await = Some((id, Instant::now(), transfer));
        id
    }

    async fn take(&self, id: Transfer) -> anyhow::Result<T> {
        let found = self.0.lock().await.take_if(|(current, ..)| *current == id);
        Ok(found
            .context(
                "the transfer timed out or was replaced by another; --api must name one node, not a load balancer",
            )?
            .2)
    }

    async fn put_back(&self, id: Transfer, transfer: T) {
        self.0.lock().await.get_or_insert((id, Instant::now(), transfer));
    }

    async fn expire(&self) {
        self.0.lock().await.take_if(|(_, used, _)| used.elapsed() > IDLE_MAX);
    }
}

async fn maintain(service: Weak<BackupService>) {
    sleep(CHECK_EVERY).await;
    while let Some(service) = service.upgrade() {
        service.backup.expire().await;
        if let Some((.., backup)) = service.backup.0.lock().await.as_mut() {
            backup.end_if_short_of_memory();
        }
        service.restore.expire().await;
        let mut applied = service.deps.log.applied();
        let is_restoring = service.deps.log.state().is_restoring();
        if is_restoring {
            service.deps.health.set(CONDITION, Condition::Degraded(UNFINISHED.into()));
        } else {
            service.deps.health.remove(CONDITION);
        }
        drop(service);
        tokio::select! {
            () = sleep(CHECK_EVERY) => {}
            // The operator asks for the status as soon as a restore has ended.
            Ok(()) = applied.changed(), if is_restoring => {}
        }
    }
}
