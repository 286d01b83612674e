//! openraft's storage test suite, on the log and the state machine.
#![allow(clippy::unwrap_used)]

use ciqadamq_core::NodeId;
use openraft::StorageError;
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::log::LogStore;
use super::machine::{Machine, Progress};
use super::types::Types;
use crate::{StoreConfig, UserStore};

struct Stores;

impl StoreBuilder<Types, LogStore, Machine, TempDir> for Stores {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<NodeId>> {
        let dir = tempfile::tempdir().unwrap();
        let store = UserStore::open(StoreConfig::at(dir.path())).unwrap();
        let progress = Progress::new(store).unwrap();
        let log = LogStore::open(&dir.path().join("raft"), &progress, None).unwrap();
        Ok((dir, log.clone(), Machine::new(progress, log)))
    }
}

#[test]
fn the_stores_pass_openrafts_suite() {
    Suite::test_all(Stores).unwrap();
}
