//! Takes a backup and encodes it piece by piece.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use ciqadamq_core::{AUDIT, User, UserDirectory, UserQuery};
use ciqadamq_os::resources::Usage;
use ciqadamq_session_log::CapturedPayloads;
use ciqadamq_session_state::{Millis, Owner, Saved, SavedExtra, State};
use tokio::runtime::Handle;
use tokio::task::spawn_blocking;
use tracing::info;

use super::Context;
use crate::archive::{Encoder, Record, SavedUser, Summary};
use crate::protocol::PIECE_BYTES;

const ALARM: &str = "a backup needs memory, and the node has raised its memory alarm; end the alarm as `ciqadamq status` \
                     says";
const EXHAUSTED: &str = "the node has too little memory left for a backup; consume or purge queues, or add memory";

pub(super) struct Backup {
    encoder: Encoder,
    /// The remaining records. `None` once the last one is encoded.
    records: Option<Box<dyn Iterator<Item = anyhow::Result<Record>> + Send>>,
}

impl Backup {
    pub(super) async fn take(&Context { deps, by, peer }: &Context<'_>) -> anyhow::Result<Self> {
        let (log, directory, logs_retained) = (deps.log.clone(), deps.directory.clone(), deps.logs_retained);
        deps.commits.catch_up().await?;
        ensure!(!Usage::current().has_memory_alarm, ALARM);
        let (state, payloads) = spawn_blocking(move || log.capture()).await?;
        ensure!(!state.is_restoring(), "a restore is not complete; finish it first");
        // Read the users after the state, so that they are at least as new as every login in it.
        directory.up_to_date().await?;
        info!(target: AUDIT, event = "users_exported", by, peer, "a backup with password hashes and messages is being read");
        let now = deps.log.now();
        spawn_blocking(move || Self::new(state, payloads, all_users(&*directory)?, logs_retained, now)).await?
    }

    /// Frees the captured state if the memory is nearly used up, even while the client reads nothing. The next piece
    /// then fails with that reason.
    pub(super) fn end_if_short_of_memory(&mut self) {
        if let Some(records) = &mut self.records
            && let Err(error) = check_memory()
        {
            *records = Box::new(std::iter::once(Err(error)));
        }
    }

    /// Encodes the next piece, or returns no bytes after the end. This blocks while it reads the disk, and while it
    /// fetches another node's copy of a damaged message.
    pub(super) fn next_piece(&mut self) -> anyhow::Result<Vec<u8>> {
        check_memory()?;
        while let Some(records) = self.records.as_mut().filter(|_| self.encoder.output.len() < PIECE_BYTES) {
            match records.next() {
                Some(record) => self.encoder.push(&record?)?,
                None => {
                    self.encoder.finish()?;
                    self.records = None;
                }
            }
        }
        Ok(std::mem::take(&mut self.encoder.output))
    }

    fn new(
        state: State,
        payloads: CapturedPayloads,
        users: Vec<Arc<User>>,
        logs_retained: bool,
        created_at: Millis,
    ) -> anyhow::Result<Self> {
        let mut summary = Summary { created_at, users: users.len(), ..Summary::default() };
        summary.queued = state.queued_in_streams() as usize + state.delayed_count();
        // The items are read twice, because a copy of all of them would take many times the node's memory.
        let (items, extras) = state.into_packed_backup(created_at);
        let owners = Owners::new(&users);
        let mut cluster_version = 1;
        let mut is_kept = Vec::new();
        let kept = items.iter().filter_map(|mut item| {
            let keeps = match &mut item {
                Saved::Retained(_, retained) => {
                    logs_retained && retained.owner.as_ref().is_none_or(|owner| owners.exists(owner))
                }
                other => other.owner_mut().is_none_or(|owner| owners.admits(owner)),
            };
            is_kept.push(keeps);
            keeps.then_some(item)
        });
        let (mut sizes, mut retained) = (BTreeMap::new(), 0);
        for mut item in kept {
            check_memory()?;
            let is_retained = matches!(item, Saved::Retained(..));
            summary.sessions += usize::from(matches!(item, Saved::Session(_)));
            let deliveries = item.deliveries_mut();
            if is_retained {
                retained += 1
            } else {
                summary.queued += deliveries.len()
            }
            cluster_version = deliveries.iter().map(|delivery| delivery.version()).fold(cluster_version, u16::max);
            sizes.extend(deliveries.into_iter().map(|delivery| (delivery.payload, delivery.size)));
        }
        let mut is_extra_kept = Vec::new();
        for mut extra in extras.iter() {
            check_memory()?;
            let keeps = extra.owner_mut().is_none_or(|owner| owners.exists(owner));
            is_extra_kept.push(keeps);
            if !keeps {
                continue;
            }
            cluster_version = cluster_version.max(extra.version());
            if matches!(
                extra,
                SavedExtra::Queue(..)
                    | SavedExtra::DeclaredGroup(..)
                    | SavedExtra::WorkQueue(..)
                    | SavedExtra::InputGroup(..)
            ) {
                summary.queued += extra.deliveries_mut().len();
            }
            sizes.extend(extra.deliveries_mut().into_iter().map(|delivery| (delivery.payload, delivery.size)));
        }
        summary.retained = logs_retained.then_some(retained);

        let mut encoder = Encoder::new(cluster_version);
        encoder.push(&Record::Summary(summary))?;
        let users = users.into_iter().map(|user| {
            let User { username, userid, password, superuser, admin, disabled, .. } = Arc::unwrap_or_clone(user);
            Ok(Record::User(SavedUser { username, userid, password: password.portable(), superuser, admin, disabled }))
        });
        let contents = sizes.into_iter().map(move |(id, size)| {
            let payload = payloads.get(id).context("a stored message is missing")?;
            let content = payload.read().or_else(|_| Handle::current().block_on(payload.repaired()))?;
            anyhow::Ok(Record::Item(Saved::Content(id, size, content)))
        });
        let items = items.iter().zip(is_kept).filter_map(|(item, is_kept)| is_kept.then_some(Record::Item(item)));
        let extras = extras.iter().zip(is_extra_kept).filter_map(|(extra, is_kept)| is_kept.then_some(extra));
        let items = items.chain(extras.map(Record::Extra));
        let records = users.chain(contents).chain(items.map(Ok));
        Ok(Self { encoder, records: Some(Box::new(records)) })
    }
}

/// A backup may raise the alarm itself, but it ends before it takes the last memory.
fn check_memory() -> anyhow::Result<()> {
    ensure!(!Usage::current().is_memory_exhausted, EXHAUSTED);
    Ok(())
}

fn all_users(directory: &dyn UserDirectory) -> anyhow::Result<Vec<Arc<User>>> {
    let (mut users, mut query) = (Vec::new(), UserQuery { limit: 1000, ..UserQuery::default() });
    loop {
        let page = directory.list(&query)?;
        users.extend(page.users);
        query.after = page.next;
        if query.after.is_none() {
            return Ok(users);
        }
    }
}

/// Finds the sessions and messages whose login was revoked, by comparing their owners with the users in the backup. The
/// state may still hold them, because the log ends a revoked session only some time after its user's change.
struct Owners<'a> {
    by_name: HashMap<&'a str, &'a User>,
    disabled_userids: HashSet<&'a str>,
}

impl<'a> Owners<'a> {
    fn new(users: &'a [Arc<User>]) -> Self {
        Self {
            by_name: users.iter().map(|user| (user.username.as_str(), &**user)).collect(),
            disabled_userids: users.iter().filter(|user| user.disabled).map(|user| user.userid.as_str()).collect(),
        }
    }

    fn exists(&self, owner: &Owner) -> bool {
        owner.userid.is_none() || owner.login.is_external() || self.by_name.contains_key(&*owner.username)
    }

    fn admits(&self, owner: &Owner) -> bool {
        owner.userid.as_deref().is_none_or(|userid| match self.by_name.get(&*owner.username) {
            Some(user) => user.keeps_session(owner.login) && user.userid.as_str() == userid,
            None => owner.login.is_external() && !self.disabled_userids.contains(userid),
        })
    }
}

#[cfg(test)]
mod tests {
    use ciqadamq_core::{PasswordHash, Revision, UserId, Username};

    use super::*;

    #[test]
    fn revoked_logins_are_left_out() {
        let users = [("ann", false), ("off", true)].map(|(name, disabled)| {
            let (username, userid) = (Username::new(name).unwrap(), UserId::new(name).unwrap());
            let (password, revision, valid_from) = (PasswordHash::LOCKED.into(), Revision(9), Revision(5));
            Arc::new(User {
                username,
                userid,
                password: PasswordHash(password),
                superuser: false,
                admin: false,
                disabled,
                revision,
                valid_from,
            })
        });
        let external = Revision::EXTERNAL.0;
        for (name, userid, login, expected) in [
            ("ann", "ann", 5, true),
            ("ann", "ann", 4, false),
            ("ann", "other", 5, false),
            ("off", "off", 5, false),
            ("deleted", "deleted", 5, false),
            ("jwt", "ann", external, true),
            ("jwt", "off", external, false),
            ("ann", "ann", external, false),
        ] {
            let owner = Owner { username: name.into(), userid: Some(userid.into()), login: Revision(login) };
            assert_eq!(Owners::new(&users).admits(&owner), expected, "{owner:?}");
        }
    }
}
