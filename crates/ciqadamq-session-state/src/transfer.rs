//! The ways in which the state leaves and enters a replica: entries and snapshots as bytes, backups, and the import of old stores.

mod backup;
mod encoding;
mod extras;
mod import;
mod io;
mod merge;
mod migration;
mod rebuild;
mod restore;
mod snapshot;

pub use self::backup::{BackupId, Restore, RestoreProgress, Saved, SavedExtra, SavedItems, SavedSession};
pub use self::encoding::{EncodingError, FORMAT_VERSION, PreparedEntry, Snapshot};
pub use self::extras::SavedExtras;
pub(crate) use self::import::Migration;
pub use self::import::{Addressee, Import, ImportPhase, ImportedDelivery, ImportedSession, Letter, Receipt, Stage};
pub(crate) use self::migration::import;
pub(crate) use self::restore::{restore, restore_extra};
use crate::collections::{Owned, owner};

owner!(ByTransfer);

/// Gives a table of a snapshot to its owner.
fn owned<T, K>(table: T) -> Owned<T, K> {
    Owned::decoded(table, ByTransfer(()))
}
