//! The calls from the command line to a node. Calls and responses are postcard; add new variants at the end.

use std::fmt;

use ciqadamq_session_state::{BackupId, Blob};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize};

use crate::archive::Summary;
use crate::user_file::Row;

/// The name under `/internal/v1/`.
pub const SERVICE: &str = "backup";
/// The size of the pieces of a backup. A node must restore all users in one piece within the API's time limit.
pub const PIECE_BYTES: usize = 128 << 10;
/// The most rows in one [`Call::Import`].
pub const ROWS_MAX: usize = 200;
/// The start of the error with which a node refuses [`Call::Restore`] while it starts or has no quorum.
pub const NOT_YET: &str = "the node cannot begin a restore yet";

/// Identifies a running backup or restore on one node.
pub type Transfer = u64;

/// A request.
#[derive(Serialize, Deserialize)]
pub enum Call {
    /// Takes a backup. Returns a [`Transfer`].
    Backup,
    /// Returns the next piece as bytes, or no bytes after the last.
    Read(Transfer),
    /// Begins or resumes a restore. Returns an optional [`Transfer`]: `None` if this backup was already restored.
    Restore(BackupId, Summary),
    /// Restores the next piece. Returns whether the restore is complete.
    Write(Transfer, Blob),
    /// Returns one [`Outcome`] for each row.
    Import {
        /// The users.
        #[serde(deserialize_with = "limited_rows")]
        rows: Vec<Row>,
        /// How far to go.
        mode: Mode,
        /// Leaves existing users as they are.
        skip_existing: bool,
    },
    /// Says that the caller has stored the whole backup, which only then counts as the last one. Returns nothing.
    Saved(Transfer),
}

/// The options of a restore. They may follow [`Call::Restore`] in the same request, where earlier releases ignore them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreOptions {
    /// Ends the sessions that clients have opened in a broker that holds nothing else.
    pub end_sessions: bool,
}

/// How far an import goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Only finds invalid rows, which needs no hashing.
    Check,
    /// Reports the changes.
    DryRun,
    /// Makes the changes.
    Apply,
}

/// The result of one row.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The user is new.
    Created,
    /// These fields differ, separated by commas.
    Updated(String),
    /// The user stays as it is.
    Unchanged,
    /// The row cannot be imported, for this reason.
    Invalid(String),
}

/// Stops at [`ROWS_MAX`], because a decoded row can take twenty times its bytes.
fn limited_rows<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Row>, D::Error> {
    struct Rows;

    impl<'de> Visitor<'de> for Rows {
        type Value = Vec<Row>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            write!(formatter, "at most {ROWS_MAX} users")
        }

        fn visit_seq<A: SeqAccess<'de>>(self, mut input: A) -> Result<Vec<Row>, A::Error> {
            let mut rows = Vec::new();
            while let Some(row) = input.next_element()? {
                if rows.len() == ROWS_MAX {
                    return Err(A::Error::invalid_length(ROWS_MAX + 1, &self));
                }
                rows.push(row);
            }
            Ok(rows)
        }
    }

    deserializer.deserialize_seq(Rows)
}

#[cfg(test)]
mod tests {
    use ciqadamq_core::Username;

    use super::*;

    #[test]
    fn an_import_with_too_many_rows_is_not_decoded() {
        let decodes = |count| {
            let username = Username::new("alice").unwrap();
            let row = Row { username, userid: None, credential: None, superuser: None, admin: None, disabled: None };
            let call = Call::Import { rows: vec![row; count], mode: Mode::Check, skip_existing: false };
            postcard::from_bytes::<Call>(&postcard::to_stdvec(&call).unwrap()).is_ok()
        };
        assert_eq!([ROWS_MAX, ROWS_MAX + 1].map(decodes), [true, false]);
    }
}
