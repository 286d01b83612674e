//! The values that a change of a user sets, for its audit event.

use crate::{Command, Profile};

/// What a [`Command`] sets, without the password. `None` stands for a value that the command leaves alone.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct NewValues {
    /// The userid.
    pub userid: Option<String>,
    /// The flag `superuser`.
    pub superuser: Option<bool>,
    /// The flag `admin`.
    pub admin: Option<bool>,
    /// The flag `disabled`.
    pub disabled: Option<bool>,
    /// A RabbitMQ user's tags, permissions and limits, as JSON.
    pub permissions: Option<String>,
}

impl Command {
    /// The values that this command sets. They hold no secret.
    pub fn new_values(&self) -> NewValues {
        match self {
            Self::Create { userid, password, superuser, admin, .. }
            | Self::Put { userid, password, superuser, admin, .. } => NewValues {
                userid: Some(userid.to_string()),
                superuser: Some(*superuser),
                admin: Some(*admin),
                disabled: Some(matches!(self, Self::Put { disabled: true, .. })),
                permissions: password.profile().and_then(permissions),
            },
            Self::Update { patch, .. } => NewValues {
                userid: patch.userid.as_ref().map(ToString::to_string),
                superuser: patch.superuser,
                admin: patch.admin,
                disabled: patch.disabled,
                permissions: None,
            },
            Self::Rehash { password, .. } => {
                // Only `Command::amend` sets a userid, and with it the permissions.
                let profile = password.profile().unwrap_or_default();
                let Some(userid) = profile.new_userid.as_ref().map(ToString::to_string) else {
                    return NewValues::default();
                };
                NewValues { userid: Some(userid), permissions: permissions(profile), ..NewValues::default() }
            }
            Self::Delete { .. } => NewValues::default(),
        }
    }
}

/// The digest of the imported hash is left out, because it allows offline guessing.
fn permissions(profile: Profile) -> Option<String> {
    serde_json::to_string(&Profile { hash_digest: None, new_userid: None, ..profile }).ok()
}
