//! Sessions that outlive the revocation of their login, such as after a new password.
//!
//! Such a change moves [`User::valid_from`] like any other, so older logins can no longer act. The record also notes the
//! oldest login whose stored session stays, for a new login to resume. Any revocation that does not ask for this drops the note.
//!
//! Version 2.1 cannot read the note; see [`crate::ClusterParts::has_version`].

use crate::credentials::{Credentials, Note};
use crate::{Command, Revision, User};

impl Command {
    /// Makes a new password, or a [`Self::amend`], keep the user's persistent sessions. Its connections still close.
    ///
    /// It has no effect on other commands, or on one that also changes the userid, removes a flag or disables the user.
    /// Use it only from cluster version 2 on; see [`crate::ClusterParts::has_version`].
    #[must_use]
    pub fn keeping_sessions(mut self) -> Self {
        let password = match &mut self {
            Self::Update { patch, .. } => patch.password.as_mut(),
            Self::Rehash { password, .. } => Some(password),
            _ => None,
        };
        if let Some(password) = password {
            *password = Credentials { note: Some(Note::request()), ..Credentials::split(password) }.join();
        }
        self
    }
}

impl User {
    /// Whether the stored session of a login is kept. That is so if the user [admits](Self::admits) the login, or if
    /// all later changes have kept the sessions.
    pub fn keeps_session(&self, login: Revision) -> bool {
        keeps_session(self, oldest_kept_login(self, &Credentials::split(&self.password)), login)
    }
}

/// Implements [`User::keeps_session`]. `kept_from` is the user's [`oldest_kept_login`].
pub(crate) fn keeps_session(user: &User, kept_from: Revision, login: Revision) -> bool {
    !user.disabled && kept_from <= login && !login.is_external()
}

/// The oldest login whose stored session stays. `credentials` are the user's.
pub(crate) fn oldest_kept_login(user: &User, credentials: &Credentials<'_>) -> Revision {
    credentials.note.as_ref().and_then(Note::oldest_login).unwrap_or(user.valid_from)
}

/// The note of the record that a change makes. `old` are the credentials of `before`, and `requested` those in the command.
pub(crate) fn note_after<'a>(
    before: &User,
    after: &User,
    old: &Credentials<'a>,
    requested: Option<&Credentials<'_>>,
) -> Option<Note<'a>> {
    if after.valid_from == before.valid_from {
        return old.note.clone();
    }
    let is_requested = requested.and_then(|requested| requested.note.as_ref()).is_some_and(Note::is_request);
    let loses_flag = (before.superuser && !after.superuser) || (before.admin && !after.admin) || after.disabled;
    let keeps_sessions = is_requested && after.userid == before.userid && !loses_flag;
    keeps_sessions.then(|| Note::keeping_from(oldest_kept_login(before, old)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Decision, PasswordHash, Profile, UserId, UserPatch, Username, decide};

    const LOGIN: Revision = Revision(3);

    fn user() -> User {
        User {
            username: Username::new("ann").unwrap(),
            userid: UserId::new("u").unwrap(),
            password: PasswordHash::with_profile("old", &Profile::default()),
            superuser: true,
            admin: true,
            disabled: false,
            revision: LOGIN,
            valid_from: LOGIN,
        }
    }

    fn apply(before: &User, command: &Command) -> User {
        match decide(Some(before), command, Revision(before.revision.0 + 1)).unwrap() {
            Decision::Write(user) => user,
            Decision::Remove => panic!("removed"),
        }
    }

    fn update(patch: UserPatch) -> Command {
        Command::Update { username: user().username, patch }
    }

    fn new_password() -> UserPatch {
        UserPatch { password: Some(PasswordHash("new".into())), ..UserPatch::default() }
    }

    #[test]
    fn sessions_stay_through_changes_that_keep_them_or_revoke_nothing() {
        let mut user = apply(&user(), &update(new_password()).keeping_sessions());
        assert!(user.password.0.starts_with("new kept=3 {"), "stores hold this format");
        assert_eq!(user.password.portable(), PasswordHash::with_profile("new", &Profile::default()));
        user = apply(&user, &update(new_password()).keeping_sessions());
        user = apply(&user, &update(UserPatch { admin: Some(true), ..UserPatch::default() }));
        let password = PasswordHash("rehashed".into());
        user = apply(&user, &Command::Rehash { username: user.username.clone(), expected: user.revision, password });
        user = apply(&user, &Command::amend(&user, user.userid.clone(), "last", Profile::default()).keeping_sessions());
        assert_eq!(user.password.verifier(), "last");
        assert_eq!(user.password.try_profile(), Ok(Some(Profile::default())));
        assert!(user.keeps_session(LOGIN) && !user.admits(LOGIN));
        assert!(!user.keeps_session(Revision(2)) && !user.keeps_session(Revision::EXTERNAL));
    }

    #[test]
    fn any_other_revocation_ends_kept_sessions_permanently() {
        let kept = apply(&user(), &update(new_password()).keeping_sessions());
        let User { username, userid, password, .. } = kept.clone();
        let mut commands = vec![
            update(new_password()),
            Command::amend(&kept, userid.clone(), "other", Profile::default()),
            Command::Put { username, userid, password, superuser: true, admin: true, disabled: false },
        ];
        for patch in [
            UserPatch { userid: Some(UserId::new("other").unwrap()), ..UserPatch::default() },
            UserPatch { superuser: Some(false), ..UserPatch::default() },
            UserPatch { admin: Some(false), ..UserPatch::default() },
            UserPatch { disabled: Some(true), ..UserPatch::default() },
        ] {
            commands.push(update(patch.clone()));
            commands.push(update(UserPatch { password: new_password().password, ..patch }).keeping_sessions());
        }
        for command in commands {
            let ended = apply(&kept, &command);
            let enabled = UserPatch { disabled: Some(false), ..new_password() };
            let later = apply(&ended, &update(enabled).keeping_sessions());
            assert!(!ended.keeps_session(LOGIN) && !later.keeps_session(LOGIN), "{command:?}");
        }
    }
}
