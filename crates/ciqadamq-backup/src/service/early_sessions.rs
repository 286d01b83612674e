//! Ends the sessions of clients that have reached an empty broker before its restore.
//!
//! A broker whose users all log in with tokens has no built-in users either. It differs from an empty one by its messages,
//! and by the age of its sessions.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use anyhow::ensure;
use ciqadamq_session_state::{Owner, Session, State};

use super::BackupDeps;
use crate::archive::Summary;

/// The number of sessions that end at once.
const BATCH: usize = 2000;
/// The longest time for all batches. The API ends a request after 20 s.
const PATIENCE: Duration = Duration::from_secs(15);
/// A broker with an older session is in service.
const AGE_MAX_MILLIS: i64 = 24 * 3600 * 1000;

/// Returns the number of ended sessions. It ends none while there is an [`obstacle`].
pub(super) async fn end(deps: &BackupDeps, summary: &Summary) -> anyhow::Result<usize> {
    let (deadline, mut ended) = (Instant::now() + PATIENCE, 0);
    // Look first, so that a broker in service refuses no login.
    if obstacle(deps, summary).is_some() {
        return Ok(0);
    }
    loop {
        // A client would otherwise reconnect before the restore begins.
        deps.commits.pause_logins().await?;
        deps.commits.catch_up().await?;
        let batch = next_batch(deps, summary);
        if batch.is_empty() {
            return Ok(ended);
        }
        ensure!(
            Instant::now() < deadline,
            "{ended} sessions were ended, and others remain; block the MQTT and AMQP ports, and run the restore again"
        );
        deps.commits.end_sessions(&batch).await?;
        ended += batch.len();
    }
}

/// Ends the sessions of idle bridges. If the broker has nothing else, no bridge attaches until the restore has begun.
pub(super) async fn end_bridges(deps: &BackupDeps, summary: &Summary) -> anyhow::Result<()> {
    let has_clients = of_clients(&deps.log.state()).next().is_some();
    if !has_clients && obstacle(deps, summary).is_none() {
        match deps.commits.pause_logins().await {
            // A program that embeds this service need not offer the pause.
            Err(error) if error.kind() == ErrorKind::Unsupported => {}
            paused => paused?,
        }
        deps.commits.catch_up().await?;
    }
    Ok(deps.commits.end_idle_bridges().await?)
}

/// Describes what shows that the broker has data of its own.
pub(super) fn obstacle(deps: &BackupDeps, summary: &Summary) -> Option<&'static str> {
    // Read these first, because they take locks of their own.
    let (users, now) = (deps.directory.status().users, deps.log.now());
    let state = deps.log.state();
    let has_messages = |session: &Session| state.queued(session) + session.in_flight().len() > 0;
    let has_session_before = |time: i64| of_clients(&state).any(|session| session.created_at < time);
    if users > 0 {
        Some("users")
    } else if state.restore_progress().is_some() {
        Some("restored a backup before")
    } else if state.queued_in_groups() + state.delayed_count() > 0 || state.sessions().any(has_messages) {
        Some("queued or delayed messages")
    } else if !state.has_only_sessions() {
        Some("retained messages, or AMQP queues, exchanges or policies")
    } else if has_session_before(summary.created_at) {
        Some("a session that is older than the backup")
    } else if has_session_before(now - AGE_MAX_MILLIS) {
        Some("a session that is older than a day")
    } else {
        None
    }
}

fn next_batch(deps: &BackupDeps, summary: &Summary) -> Vec<Box<str>> {
    if obstacle(deps, summary).is_some() {
        return Vec::new();
    }
    let state = deps.log.state();
    of_clients(&state).take(BATCH).map(|session| session.client_id.clone()).collect()
}

/// The session of a bridge has no owner. Every restore ends those that are idle.
pub(super) fn of_clients(state: &State) -> impl Iterator<Item = &Session> {
    state.sessions().filter(|session| session.owner != Owner::default())
}
