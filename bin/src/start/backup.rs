//! The service behind `backup`, `restore` and `users import`, and the wait for a restore.

use std::sync::Arc;

use ciqadamq_backup::protocol::SERVICE;
use ciqadamq_backup::{BackupAge, BackupDeps, BackupService, await_key};
use ciqadamq_broker::{Bridges, Connections};
use ciqadamq_core::{Condition, Health, watched};
use tracing::{info, warn};

use super::{MISSING_QUEUE, Node};

const AWAITING: &str = "await_restore refuses clients and backends until `ciqadamq restore FILE` is complete";

impl Node<'_> {
    pub(super) fn open_backup_age(&self) -> Arc<BackupAge> {
        let data_dir = self.config.db.data_dir();
        BackupAge::open(&data_dir, self.log.clone(), self.peers.clone(), self.health.clone(), &self.internal)
    }

    pub(super) fn offer_backup(&self, connections: Arc<Connections>, age: Arc<BackupAge>) -> Arc<BackupService> {
        let deps = BackupDeps {
            directory: self.users.clone(),
            passwords: self.pool.clone(),
            log: self.log.clone(),
            commits: connections,
            health: self.health.clone(),
            age,
            logs_retained: self.logs_retained(),
        };
        let service = BackupService::start(deps);
        self.internal.offer(SERVICE, service.clone());
        if self.config.await_restore {
            await_key::announce(&self.internal);
        }
        service
    }

    /// Applies this or another node's `await_restore`, once both logs have caught up. A task ends the wait, so that the
    /// node finishes its start.
    pub(super) async fn await_restore(&self, service: Arc<BackupService>, bridges: Arc<Bridges>) {
        let has_key = self.config.await_restore;
        let holders = if !has_key && service.is_empty() { await_key::holders(&*self.peers).await } else { Vec::new() };
        if !has_key && holders.is_empty() {
            return self.health.remove(Health::AWAIT_RESTORE);
        }
        if !service.lacks_data().await {
            self.health.remove(Health::AWAIT_RESTORE);
            return info!("await_restore has no effect, because the cluster has data");
        }
        let cause =
            if has_key { String::new() } else { format!("; at this node's start, the nodes {holders:?} had it") };
        self.health.set(Health::AWAIT_RESTORE, Condition::Unmet(format!("{AWAITING}{cause}")));
        warn!("awaiting a restore; run `ciqadamq restore FILE`, or restart all nodes without await_restore");
        let health = self.health.clone();
        let peers = self.peers.clone();
        tokio::spawn(watched("the wait for a restore", async move {
            tokio::select! {
                () = service.until_data() => {}
                () = await_key::until_removed(&*peers, holders), if !has_key => {}
            }
            // The backup may lack a queue, which would miss the messages of the first clients.
            if !bridges.until_queues_exist().await {
                warn!("{MISSING_QUEUE}");
            }
            health.remove(Health::AWAIT_RESTORE);
            info!("ready");
        }));
    }
}
