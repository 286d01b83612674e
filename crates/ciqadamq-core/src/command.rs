//! The commands that change users, and what each does to a record.
//!
//! [`decide`] is the whole state machine. It is a pure function of the previous record, the command and its revision,
//! so every node gets the same result.

use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::credentials::{Credentials, EncodedProfile};
use crate::kept::note_after;
use crate::{PasswordHash, Profile, Revision, User, UserId, Username};

/// A change of one user. It holds only hashed passwords, because commands are replicated and stored on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a user, which must not exist yet.
    Create {
        /// The user name.
        username: Username,
        /// The userid.
        userid: UserId,
        /// The password hash.
        password: PasswordHash,
        /// The user is exempt from the ACL.
        superuser: bool,
        /// The user may subscribe within the admin prefixes.
        admin: bool,
    },
    /// Creates or replaces a user. Migrations and restores use it.
    Put {
        /// The user name.
        username: Username,
        /// The userid.
        userid: UserId,
        /// The password hash.
        password: PasswordHash,
        /// The user is exempt from the ACL.
        superuser: bool,
        /// The user may subscribe within the admin prefixes.
        admin: bool,
        /// The user may not log in.
        disabled: bool,
    },
    /// Changes some fields of an existing user.
    Update {
        /// The user name.
        username: Username,
        /// The fields to change.
        patch: UserPatch,
    },
    /// Stores the same password under better hash parameters, unless the record changed meanwhile.
    ///
    /// No right changes, so no session ends and `valid_from` stays. The exception is [`Command::amend`].
    Rehash {
        /// The user name.
        username: Username,
        /// The revision of the record whose password was verified.
        expected: Revision,
        /// The new password hash.
        password: PasswordHash,
    },
    /// Removes a user.
    Delete {
        /// The user name.
        username: Username,
    },
}

impl Command {
    /// Replaces the userid, verifier and profile of a RabbitMQ user, unless the record has changed since it was read.
    /// The user's sessions end unless the change only adds rights.
    ///
    /// All three travel in the hash of a [`Self::Rehash`], because a new variant would change the format of the log.
    pub fn amend(user: &User, userid: UserId, verifier: &str, profile: Profile) -> Self {
        let password = PasswordHash::with_profile(verifier, &Profile { new_userid: Some(userid), ..profile });
        Self::Rehash { username: user.username.clone(), expected: user.revision, password }
    }

    /// The user that the command changes.
    pub fn username(&self) -> &Username {
        match self {
            Self::Create { username, .. }
            | Self::Put { username, .. }
            | Self::Update { username, .. }
            | Self::Rehash { username, .. }
            | Self::Delete { username } => username,
        }
    }
}

/// Fields to change; `None` leaves a field alone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserPatch {
    /// A new password hash.
    pub password: Option<PasswordHash>,
    /// A new userid.
    pub userid: Option<UserId>,
    /// A new value for [`User::superuser`].
    pub superuser: Option<bool>,
    /// A new value for [`User::admin`].
    pub admin: Option<bool>,
    /// A new value for [`User::disabled`].
    pub disabled: Option<bool>,
}

/// Why a command changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum Rejection {
    /// [`Command::Create`] of an existing name.
    #[error("user exists")]
    Exists,
    /// No such user.
    #[error("no such user")]
    NotFound,
    /// [`Command::Rehash`] of a record that changed meanwhile.
    #[error("the record changed meanwhile")]
    Stale,
}

/// What to do with the record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Write this record in place of the old one.
    Write(User),
    /// Remove the record.
    Remove,
}

/// The result of a successful command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Applied {
    /// The revision the change got.
    pub revision: Revision,
}

/// Decides what `command` does to the user's current record, `before`. The change has the number `revision`.
pub fn decide(before: Option<&User>, command: &Command, revision: Revision) -> Result<Decision, Rejection> {
    match command {
        Command::Create { .. } if before.is_some() => Err(Rejection::Exists),
        Command::Create { username, userid, password, superuser, admin } => Ok(Decision::Write(User {
            username: username.clone(),
            userid: userid.clone(),
            password: password.portable(),
            superuser: *superuser,
            admin: *admin,
            disabled: false,
            revision,
            valid_from: revision,
        })),
        // A replaced record counts as a new user, which revokes all earlier logins.
        Command::Put { username, userid, password, superuser, admin, disabled } => Ok(Decision::Write(User {
            username: username.clone(),
            userid: userid.clone(),
            password: password.portable(),
            superuser: *superuser,
            admin: *admin,
            disabled: *disabled,
            revision,
            valid_from: revision,
        })),
        Command::Update { patch, .. } => {
            let before = before.ok_or(Rejection::NotFound)?;
            Ok(Decision::Write(patched(before, patch, revision)))
        }
        Command::Rehash { expected, password, .. } => match before {
            None => Err(Rejection::NotFound),
            Some(user) if user.revision != *expected => Err(Rejection::Stale),
            Some(user) => Ok(Decision::Write(rehashed(user, password, revision))),
        },
        Command::Delete { .. } => before.map(|_| Decision::Remove).ok_or(Rejection::NotFound),
    }
}

fn rehashed(before: &User, password: &PasswordHash, revision: Revision) -> User {
    let old = Credentials::split(&before.password);
    let new = Credentials::split(password);
    let mut after = User { revision, ..before.clone() };
    let mut new_profile = new.decode_profile().unwrap_or_default();
    let profile = match new_profile.new_userid.take() {
        None => old.profile.clone(),
        // Only `Command::amend` sets the userid.
        Some(userid) => {
            let only_adds_rights = userid == before.userid
                && new.verifier == old.verifier
                && old.decode_profile().is_some_and(|old_profile| new_profile.keeps_subscriptions_of(&old_profile));
            if !only_adds_rights {
                after.valid_from = revision;
            }
            after.userid = userid;
            Some(EncodedProfile::new(&new_profile))
        }
    };
    let note = note_after(before, &after, &old, Some(&new));
    User { password: Credentials { verifier: new.verifier, note, profile }.join(), ..after }
}

fn patched(before: &User, patch: &UserPatch, revision: Revision) -> User {
    let mut after = User {
        userid: patch.userid.clone().unwrap_or_else(|| before.userid.clone()),
        superuser: patch.superuser.unwrap_or(before.superuser),
        admin: patch.admin.unwrap_or(before.admin),
        disabled: patch.disabled.unwrap_or(before.disabled),
        revision,
        ..before.clone()
    };
    // Only the loss of a right ends sessions. A newly granted flag is applied to the open connections instead.
    let revokes = patch.password.is_some()
        || after.userid != before.userid
        || (before.superuser && !after.superuser)
        || (before.admin && !after.admin)
        || (!before.disabled && after.disabled);
    if revokes {
        after.valid_from = revision;
    }
    let old = Credentials::split(&before.password);
    let new = patch.password.as_ref().map(Credentials::split);
    let note = note_after(before, &after, &old, new.as_ref());
    let credentials = match new {
        Some(new) => with_rights_of(new, &old),
        None => old,
    };
    User { password: Credentials { note, ..credentials }.join(), ..after }
}

/// Adds the old profile to new credentials. A RabbitMQ user keeps its profile when its password changes, except for the
/// digest of the old hash.
fn with_rights_of<'a>(new: Credentials<'a>, old: &Credentials<'_>) -> Credentials<'a> {
    let Some(profile) = old.decode_profile() else { return new };
    let profile = Profile { hash_digest: None, ..profile };
    Credentials { profile: Some(EncodedProfile::new(&profile)), ..new }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(s: &str) -> Username {
        Username::new(s).unwrap()
    }

    fn create() -> Command {
        Command::Create {
            username: name("t"),
            userid: UserId::new("u").unwrap(),
            password: PasswordHash("h1".into()),
            superuser: false,
            admin: false,
        }
    }

    fn written(before: Option<&User>, command: &Command, revision: u64) -> User {
        match decide(before, command, Revision(revision)).unwrap() {
            Decision::Write(user) => user,
            Decision::Remove => panic!("removed"),
        }
    }

    fn update(patch: UserPatch) -> Command {
        Command::Update { username: name("t"), patch }
    }

    #[test]
    fn creating_an_existing_user_is_rejected() {
        let user = written(None, &create(), 1);
        assert_eq!(decide(Some(&user), &create(), Revision(2)), Err(Rejection::Exists));
    }

    #[test]
    fn a_recreated_user_admits_no_older_login() {
        let first = written(None, &create(), 1);
        assert!(first.admits(Revision(1)));
        assert_eq!(decide(Some(&first), &Command::Delete { username: name("t") }, Revision(2)), Ok(Decision::Remove));
        let second = written(None, &create(), 3);
        assert!(!second.admits(Revision(1)) && !second.admits(Revision(2)) && second.admits(Revision(3)));
    }

    #[test]
    fn removing_a_right_revokes_older_logins() {
        let user = User { superuser: true, admin: true, ..written(None, &create(), 1) };
        for patch in [
            UserPatch { password: Some(PasswordHash("h2".into())), ..Default::default() },
            UserPatch { userid: Some(UserId::new("other").unwrap()), ..Default::default() },
            UserPatch { superuser: Some(false), ..Default::default() },
            UserPatch { admin: Some(false), ..Default::default() },
            UserPatch { disabled: Some(true), ..Default::default() },
        ] {
            let after = written(Some(&user), &update(patch.clone()), 5);
            assert!(!after.admits(Revision(4)), "{patch:?}");
        }
    }

    #[test]
    fn granting_a_right_revokes_no_login() {
        let user = written(None, &create(), 1);
        for patch in [
            UserPatch { superuser: Some(true), ..Default::default() },
            UserPatch { admin: Some(true), ..Default::default() },
            UserPatch { disabled: Some(false), ..Default::default() },
            UserPatch { userid: Some(user.userid.clone()), ..Default::default() },
            UserPatch::default(),
        ] {
            let after = written(Some(&user), &update(patch.clone()), 5);
            assert!(after.admits(Revision(1)), "{patch:?}");
            assert_eq!(after.revision, Revision(5));
        }
    }

    #[test]
    fn a_rehash_keeps_sessions_and_never_overwrites_a_newer_password() {
        let user = written(None, &create(), 1);
        let rehash =
            Command::Rehash { username: name("t"), expected: Revision(1), password: PasswordHash("h9".into()) };
        let after = written(Some(&user), &rehash, 2);
        assert!(after.admits(Revision(1)));
        let changed = written(
            Some(&user),
            &update(UserPatch { password: Some(PasswordHash("new".into())), ..Default::default() }),
            2,
        );
        assert_eq!(decide(Some(&changed), &rehash, Revision(3)), Err(Rejection::Stale));
    }

    #[test]
    fn changing_a_missing_user_is_rejected() {
        assert_eq!(decide(None, &update(UserPatch::default()), Revision(1)), Err(Rejection::NotFound));
        assert_eq!(decide(None, &Command::Delete { username: name("t") }, Revision(1)), Err(Rejection::NotFound));
    }
}
