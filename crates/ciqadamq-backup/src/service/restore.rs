//! Restores a backup piece by piece.

use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use ciqadamq_core::UserDirectory;
use ciqadamq_session_state::{BackupId, Command, Operation, Restore, Saved, SavedExtra};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::sleep;
use tracing::info;

use super::{BackupDeps, Context, early_sessions};
use crate::archive::{Decoder, Record, SavedUser, Summary};
use crate::protocol::{NOT_YET, RestoreOptions};

/// How many users are written at once. Concurrent writes share commits.
const CONCURRENCY: usize = 128;
/// How long a piece waits for a step that the cluster takes by itself. The API ends a request after 20 s.
const STEP_WAIT: Duration = Duration::from_secs(5);
const STEP_POLL: Duration = Duration::from_millis(10);

pub(super) struct Upload {
    backup: BackupId,
    decoder: Decoder,
    /// The items read so far.
    items: u64,
    /// The items that an earlier attempt has restored. If there are any, it has also restored all users.
    restored: u64,
}

impl Upload {
    /// `None` if the cluster has already restored this backup.
    pub(super) async fn begin(
        &Context { deps, by, peer }: &Context<'_>,
        backup: BackupId,
        summary: Summary,
        options: RestoreOptions,
    ) -> anyhow::Result<Option<Self>> {
        ensure!(
            deps.logs_retained || summary.retained.unwrap_or(0) == 0,
            "the backup has retained messages, which this node's session store does not keep; set mqtt.persist_messages = true and disable rmqtt-retainer"
        );
        deps.commits.catch_up().await.context(NOT_YET)?;
        deps.directory.up_to_date().await.context(NOT_YET)?;
        let ended_sessions = if options.end_sessions { early_sessions::end(deps, &summary).await? } else { 0 };
        let users = deps.directory.status().users;
        if users == 0 {
            early_sessions::end_bridges(deps, &summary).await?;
        }
        let restored = {
            let state = deps.log.state();
            let progress = state.restore_progress().filter(|progress| progress.backup == backup);
            match progress.map(|progress| (progress.items, progress.is_done)) {
                Some((items, false)) => items,
                _ if state.is_restoring() => bail!(
                    "the restore of another backup is not complete; finish it, or start again with empty data directories"
                ),
                _ if users == 0 && state.is_empty() => 0,
                Some(_) => return Ok(None),
                None => {
                    drop(state);
                    return Err(not_empty(deps, &summary));
                }
            }
        };
        deps.commits.commit(vec![Command::Restore(Box::new((backup, Restore::Begin)))]).await?;
        info!(by, peer, users = summary.users, sessions = summary.sessions, ended_sessions, "restore started");
        Ok(Some(Self { backup, decoder: Decoder::default(), items: 0, restored }))
    }

    /// Returns whether the restore is complete.
    pub(super) async fn write(&mut self, context: &Context<'_>, piece: &[u8]) -> anyhow::Result<bool> {
        if let Some(fault) = context.deps.log.fault() {
            bail!(fault);
        }
        let (mut users, mut items, mut is_complete) = (Vec::new(), Vec::new(), false);
        let mut extras = Vec::new();
        for record in self.decoder.decode(piece)? {
            match record {
                Record::Summary(_) => {}
                Record::User(user) => users.extend((self.restored == 0).then_some(user)),
                Record::Item(item) => items.push(item),
                Record::Extra(extra) => extras.push(extra),
                Record::End(checksum) => {
                    ensure!(checksum == self.backup, "the file changed during the restore");
                    is_complete = true;
                }
            }
        }
        let needed = self.decoder.cluster_version();
        let has_version = || context.deps.log.state().version() >= needed;
        // A cluster that has just formed raises its version a moment later.
        until(has_version).await;
        ensure!(
            has_version(),
            "this backup needs cluster version {needed}; upgrade all nodes, and remove cluster.version_max"
        );
        if !users.is_empty() {
            stream::iter(users)
                .map(Ok)
                .try_for_each_concurrent(CONCURRENCY, |user| restore_user(context, user))
                .await?;
            context.deps.directory.up_to_date().await?;
        }
        let mut steps = Vec::new();
        for item in items {
            if self.items >= self.restored {
                steps.push(Restore::Item(self.items, with_new_login(&*context.deps.directory, item)?));
            }
            self.items += 1;
        }
        let backup = self.backup;
        let command = |step| Command::Restore(Box::new((backup, step)));
        let committed = context.deps.commits.commit(steps.into_iter().map(command).collect()).await;
        committed.map_err(explain)?;
        if !extras.is_empty() {
            let extras: Vec<_> = extras
                .into_iter()
                .map(|extra| extra_with_new_login(&*context.deps.directory, extra))
                .collect::<Result<_, _>>()?;
            let numbered: Vec<_> = (self.items..).zip(extras).collect();
            self.items += numbered.len() as u64;
            let operations =
                numbered.into_iter().map(|(number, extra)| Operation::Restore(Box::new((backup, number, extra))));
            context.deps.commits.commit_operations(operations.collect()).await.map_err(explain)?;
        }
        if is_complete {
            context.deps.commits.commit(vec![command(Restore::End(self.items))]).await.map_err(explain)?;
            let index = context.deps.log.state().applied();
            context.deps.log.applied_everywhere(index).await;
            info!("restore complete");
            // The operator's next command should find the node available.
            until(|| !context.deps.health.awaits_restore()).await;
        }
        Ok(is_complete)
    }
}

/// Waits until `condition` holds, but at most [`STEP_WAIT`].
async fn until(condition: impl Fn() -> bool) {
    let deadline = Instant::now() + STEP_WAIT;
    while !condition() && Instant::now() < deadline {
        sleep(STEP_POLL).await;
    }
}

fn not_empty(deps: &BackupDeps, summary: &Summary) -> anyhow::Error {
    let remedy = match early_sessions::obstacle(deps, summary) {
        None => {
            "if clients have connected before the restore, run it with --end-sessions, which ends their sessions".into()
        }
        Some(obstacle) => format!(
            "it has {obstacle}, so --end-sessions does not apply; restore into nodes with empty data directories, \
             and start them with AWAIT_RESTORE=true, which keeps clients and backends away until then"
        ),
    };
    let users = deps.directory.status().users;
    let state = deps.log.state();
    let (sessions, retained) = (state.session_count(), state.all_retained().len());
    anyhow!("the broker is not empty (users: {users}, sessions: {sessions}, retained messages: {retained}); {remedy}")
}

fn explain(error: std::io::Error) -> anyhow::Error {
    if error.kind() != std::io::ErrorKind::QuotaExceeded {
        return error.into();
    }
    anyhow!(
        "the backup does not fit into the session store; raise the store's limits on all nodes, restart them, and run the \
         restore again. Those limits are mqtt.msg_max_bytes, mqtt.msg_max_msgs and mqtt.msg_max_memory_bytes, or follow from \
         the node's memory and disk"
    )
}

async fn restore_user(context: &Context<'_>, user: SavedUser) -> anyhow::Result<()> {
    if context.deps.directory.get(user.username.as_str())?.is_some() {
        return Ok(());
    }
    let SavedUser { username, userid, password, superuser, admin, disabled } = user;
    let command = ciqadamq_core::Command::Put { username, userid, password, superuser, admin, disabled };
    context.change("user_put", "restore".into(), command).await
}

/// Gives the item a login revision of this directory. `None` if its user was deleted during the restore.
///
/// A revision from the backed-up directory means nothing here. It would either end the session at once, or be so high
/// that no later change could revoke the session.
fn with_new_login(directory: &dyn UserDirectory, mut item: Saved) -> anyhow::Result<Option<Saved>> {
    if let Some(owner) = item.owner_mut().filter(|owner| owner.userid.is_some() && !owner.login.is_external()) {
        let Some(user) = directory.get(&owner.username)? else { return Ok(None) };
        owner.login = user.valid_from;
    }
    Ok(Some(item))
}

/// Like [`with_new_login`], for an extra item such as a delayed message. If its user is gone, the item gets the lowest
/// revision, so the next check for revoked logins removes it.
fn extra_with_new_login(directory: &dyn UserDirectory, mut extra: SavedExtra) -> anyhow::Result<SavedExtra> {
    if let Some(owner) = extra.owner_mut().filter(|owner| owner.userid.is_some() && !owner.login.is_external()) {
        owner.login = directory.get(&owner.username)?.map(|user| user.valid_from).unwrap_or_default();
    }
    Ok(extra)
}
