//! Finds the stored data when a new configuration leads to the other of the two released layouts.
//!
//! The image and the systemd unit work in `/var/lib/ciqadamq`. Their configuration puts the stores directly into that
//! directory, and a configuration without `db.url` puts them into `data/` below it.

use std::io::ErrorKind;
use std::path::Path;

use super::model::{Db, DbUrl};

/// Switches to the other layout if only that one holds data. Returns a warning if the other layout holds data.
///
/// Any other value of `db.url` is the operator's own choice, and stays.
pub(crate) fn follow_stored_data(db: &mut Db) -> Option<String> {
    let working_dir = std::env::current_dir().ok()?;
    let nested = DbUrl::default();
    let flat = DbUrl { path: working_dir.join("users") };
    let other = if db.url == nested {
        Db { url: flat }
    } else if db.url == flat {
        Db { url: nested }
    } else {
        return None;
    };
    if !holds_data(&other) {
        return None;
    }
    let configured_path = working_dir.join(&db.url.path).display().to_string();
    let other_path = working_dir.join(&other.url.path).display().to_string();
    if holds_data(db) {
        return Some(format!(
            "db.url: both `{configured_path}` and `{other_path}` hold data, and the node uses the first; to use the \
             second, set db.url = \"sled://{other_path}\""
        ));
    }
    *db = other;
    Some(format!(
        "db.url: `{configured_path}` holds no data, so the node uses the store in `{other_path}`; set db.url = \
         \"sled://{other_path}\" to end this warning"
    ))
}

/// The sessions count too, because an operator moves a damaged user store aside to recover a node.
fn holds_data(db: &Db) -> bool {
    may_exist(&db.url.path.join("db")) || may_exist(&db.data_dir().join("sessions/raft"))
}

/// A store that this process may not read must lead to an error, and not to a second store.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or_else(|error| error.kind() == ErrorKind::PermissionDenied)
}
