//! openraft's storage test suite, on real files.
//!
//! Three cases do not apply, because openraft neither builds nor installs this group's snapshots. `snapshot_meta` and
//! `transfer_snapshot` test just that. `get_initial_state_with_state` expects a vote below the term of the last entry,
//! which this store raises so that it covers an installed snapshot.

use std::sync::Arc;

use ciqadamq_core::NodeId;
use ciqadamq_session_state::Limits;
use openraft::StorageError;
use openraft::testing::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::Group;
use super::machine::Machine;
use crate::LogConfig;
use crate::store::Store;
use crate::types::Types;

struct Builder;

impl StoreBuilder<Types, Arc<Store>, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, Arc<Store>, Machine), StorageError<NodeId>> {
        let dir = TempDir::new().unwrap();
        let limits = Limits {
            queue_messages: 1,
            queue_bytes: 0,
            store_messages: 0,
            store_bytes: 0,
            retained_per_user: 0,
            store_memory: ciqadamq_session_state::MemoryLimit::None,
        };
        let config = LogConfig { is_clustered: true, ..LogConfig::new(0, dir.path().join("raft"), limits) };
        let group = Group::open(config, Arc::default()).unwrap();
        let machine = Machine {
            replica: group.replica.clone(),
            store: group.store(),
            announced: Default::default(),
            _running: group.machine.clone().lock_owned().await,
        };
        Ok((dir, group.store(), machine))
    }
}

macro_rules! cases {
    ($($case:ident,)*) => {$(
        #[tokio::test]
        async fn $case() {
            let (_dir, store, machine) = Builder.build().await.unwrap();
            Suite::<Types, Arc<Store>, Machine, Builder, TempDir>::$case(store, machine).await.unwrap();
        }
    )*};
}

cases! {
    last_membership_in_log_initial,
    last_membership_in_log,
    last_membership_in_log_multi_step,
    get_membership_initial,
    get_membership_from_log_and_empty_sm,
    get_membership_from_empty_log_and_sm,
    get_membership_from_log_le_sm_last_applied,
    get_membership_from_log_gt_sm_last_applied_1,
    get_membership_from_log_gt_sm_last_applied_2,
    get_initial_state_without_init,
    get_initial_state_membership_from_log_and_sm,
    get_initial_state_last_log_gt_sm,
    get_initial_state_last_log_lt_sm,
    get_initial_state_log_ids,
    get_initial_state_re_apply_committed,
    save_vote,
    get_log_entries,
    limited_get_log_entries,
    try_get_log_entry,
    initial_logs,
    get_log_state,
    get_log_id,
    last_id_in_log,
    last_applied_state,
    purge_logs_upto_0,
    purge_logs_upto_5,
    purge_logs_upto_20,
    delete_logs_since_11,
    delete_logs_since_0,
    append_to_log,
    apply_single,
    apply_multiple,
}
