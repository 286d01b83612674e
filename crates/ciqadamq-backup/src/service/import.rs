//! Creates and updates users from the rows of a file.

use std::sync::Arc;

use anyhow::bail;
use ciqadamq_core::{ClusterPart as _, Command, PasswordHash, Secret, User, UserPatch};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Context;
use crate::protocol::{Mode, Outcome, ROWS_MAX};
use crate::user_file::{Credential, Row};

/// How many passwords wait for the hashing pool at once. More could time out in its queue.
const HASHES_AT_ONCE: usize = 16;
/// How often a row is compared with a user that keeps changing.
const COMPARISONS_MAX: usize = 5;
const NEEDS_UPGRADE: &str = "version 2.1 cannot verify this hash; upgrade all nodes and leave cluster version 1 first";

impl Context<'_> {
    pub(super) async fn import(&self, rows: Vec<Row>, mode: Mode, skip_existing: bool) -> anyhow::Result<Vec<Outcome>> {
        self.deps.directory.up_to_date().await?;
        let concurrency = if rows.iter().any(Row::has_password) { HASHES_AT_ONCE } else { ROWS_MAX };
        stream::iter(rows)
            .map(|row| self.import_row(row, mode, skip_existing))
            .buffered(concurrency)
            .try_collect()
            .await
    }

    async fn import_row(&self, row: Row, mode: Mode, skip_existing: bool) -> anyhow::Result<Outcome> {
        if let Some(Credential::Hash(hash)) = &row.credential
            && let Err(reason) = self.deps.passwords.check_phc(&hash.0)
        {
            return Ok(Outcome::Invalid(format!("`password_hash` cannot be used: {reason}")));
        }
        if is_foreign(row.credential.as_ref()) && !self.deps.log.has_version(2)? {
            return Ok(Outcome::Invalid(NEEDS_UPGRADE.into()));
        }
        for _ in 0..COMPARISONS_MAX {
            let Some(user) = self.stored(&row)? else { return self.create(row, mode).await };
            if skip_existing || mode == Mode::Check {
                return Ok(Outcome::Unchanged);
            }
            let is_same_password = self.has_password(&user, row.credential.as_ref()).await?;
            if row.has_password() {
                // Any node may have changed the user while its password was hashed.
                self.deps.directory.up_to_date().await?;
            }
            if self.stored(&row)?.is_some_and(|now| now.revision == user.revision) {
                return self.update(&user, row, is_same_password, mode).await;
            }
        }
        bail!("user `{}` keeps changing; run the import again", row.username)
    }

    fn stored(&self, row: &Row) -> anyhow::Result<Option<Arc<User>>> {
        Ok(self.deps.directory.get(row.username.as_str())?)
    }

    /// Whether the user has this password already. A row without one keeps the stored password.
    async fn has_password(&self, user: &User, credential: Option<&Credential>) -> anyhow::Result<bool> {
        Ok(match credential {
            None => true,
            Some(Credential::Hash(hash)) => {
                // A hash without permissions leaves the stored ones alone.
                let has_same_rights = hash.profile_bytes() == 0 || hash.profile() == user.password.profile();
                has_same_rights && self.deps.passwords.is_same_hash(&user.password, hash)
            }
            Some(Credential::Password(text)) => {
                self.deps.passwords.is_hash_of(&user.password, &Secret::new(&**text)).await?
            }
        })
    }

    async fn create(&self, row: Row, mode: Mode) -> anyhow::Result<Outcome> {
        let Some(userid) = row.userid else { return Ok(Outcome::Invalid("a new user needs a `userid`".into())) };
        let Some(credential) = row.credential else {
            return Ok(Outcome::Invalid("a new user needs a `password` or a `password_hash`".into()));
        };
        if mode == Mode::Apply {
            let (username, password) = (row.username, self.hash(credential).await?);
            let [superuser, admin, disabled] = [row.superuser, row.admin, row.disabled].map(Option::unwrap_or_default);
            let command = match disabled {
                true => Command::Put { username, userid, password, superuser, admin, disabled },
                false => Command::Create { username, userid, password, superuser, admin },
            };
            self.change("user_created", "import".into(), command).await?;
        }
        Ok(Outcome::Created)
    }

    /// Changes only the fields that differ, because setting a password ends the user's sessions.
    async fn update(&self, user: &User, row: Row, is_same_password: bool, mode: Mode) -> anyhow::Result<Outcome> {
        let userid = row.userid.filter(|new| *new != user.userid);
        let superuser = row.superuser.filter(|new| *new != user.superuser);
        let admin = row.admin.filter(|new| *new != user.admin);
        let disabled = row.disabled.filter(|new| *new != user.disabled);
        let fields = [
            (!is_same_password).then_some("password"),
            userid.as_ref().map(|_| "userid"),
            superuser.map(|_| "superuser"),
            admin.map(|_| "admin"),
            disabled.map(|_| "disabled"),
        ];
        let fields = fields.into_iter().flatten().collect::<Vec<_>>().join(",");
        if fields.is_empty() {
            return Ok(Outcome::Unchanged);
        }
        if mode == Mode::Apply {
            // A foreign hash that is not recognised may still be for the same password, because other brokers' tools
            // salt it anew. The user therefore keeps its sessions.
            let keeps_sessions = is_foreign(row.credential.as_ref());
            let password = match row.credential.filter(|_| !is_same_password) {
                Some(credential) => Some(self.hash(credential).await?),
                None => None,
            };
            let command = match password {
                // Use `Put`, because `Update` would keep the user's old RabbitMQ permissions.
                Some(password) if password.profile_bytes() > 0 => Command::Put {
                    username: row.username,
                    userid: userid.unwrap_or_else(|| user.userid.clone()),
                    password,
                    superuser: superuser.unwrap_or(user.superuser),
                    admin: admin.unwrap_or(user.admin),
                    disabled: disabled.unwrap_or(user.disabled),
                },
                password => Command::Update {
                    username: row.username,
                    patch: UserPatch { password, userid, superuser, admin, disabled },
                },
            };
            let command = if keeps_sessions { command.keeping_sessions() } else { command };
            self.change("user_changed", fields.clone(), command).await?;
        }
        Ok(Outcome::Updated(fields))
    }

    async fn hash(&self, credential: Credential) -> anyhow::Result<PasswordHash> {
        Ok(match credential {
            Credential::Hash(hash) => hash,
            Credential::Password(text) => self.deps.passwords.hash(Secret::new(text)).await?,
        })
    }
}

/// Whether it is a hash from Mosquitto or EMQX.
fn is_foreign(credential: Option<&Credential>) -> bool {
    matches!(credential, Some(Credential::Hash(hash)) if hash.0.starts_with(PasswordHash::IMPORTED_PREFIX))
}
