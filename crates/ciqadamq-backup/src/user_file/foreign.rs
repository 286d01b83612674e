//! What the files of other brokers have in common: they have no userids, and their topic rules stay behind.

use ciqadamq_core::{UserId, Username};
use sha2::{Digest as _, Sha256};

use super::{Credential, Options, Row, RowError};

/// The hexadecimal digits of a name's digest in a derived userid. With 64 bits, nobody can pick a name that gets another's userid.
const DIGEST_DIGITS: usize = 16;

/// The broker that wrote a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// A password file, or the file of the Dynamic Security plugin.
    Mosquitto,
    /// A user file of EMQX 5, or an export of EMQX 4.
    Emqx,
}

/// What an operator must know about the import of another broker's file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    /// The broker.
    pub source: Source,
    /// The users that the file calls superusers. They become superusers only with [`Options::superusers`].
    pub superusers: Vec<Username>,
    /// What is not imported, as a place in the file and a reason.
    pub left_out: Vec<String>,
}

impl Source {
    /// The product's name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Mosquitto => "Mosquitto",
            Self::Emqx => "EMQX",
        }
    }
}

impl Origin {
    pub(super) fn new(source: Source) -> Self {
        Self { source, superusers: Vec::new(), left_out: Vec::new() }
    }

    /// Notes a superuser, and removes the flag from the row unless it was asked for.
    pub(super) fn review(&mut self, row: &mut Row, options: &Options) {
        if row.superuser == Some(true) {
            self.superusers.push(row.username.clone());
        }
        row.superuser = row.superuser.filter(|_| options.superusers);
    }
}

/// An ordinary user with a userid of its own.
pub(super) fn row(name: &str, credential: Credential) -> Result<Row, RowError> {
    let username = Username::new(name).map_err(RowError::InvalidForeignName)?;
    let userid = Some(userid_for(&username)?);
    Ok(Row { username, userid, credential: Some(credential), superuser: None, admin: None, disabled: None })
}

/// The name if it is a valid userid. Otherwise its allowed characters and a digest, so that `a.b` and `a@b` stay apart.
fn userid_for(username: &Username) -> Result<UserId, RowError> {
    let name = username.as_str();
    let derive = |_| {
        let allowed = name.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
        let readable: String = allowed.take(UserId::MAX - DIGEST_DIGITS - 1).collect();
        UserId::new(&format!("{readable}-{:.DIGEST_DIGITS$x}", Sha256::digest(name)))
    };
    UserId::new(name).or_else(derive).map_err(RowError::InvalidDerivedUserId)
}
