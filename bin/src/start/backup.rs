//! The service behind `backup`, `restore` and `users import`.

use std::sync::Arc;

use ciqadamq_backup::protocol::SERVICE;
use ciqadamq_backup::{BackupDeps, BackupService};
use ciqadamq_broker::Connections;

use super::Node;

impl Node<'_> {
    pub(super) fn offer_backup(&self, connections: Arc<Connections>) {
        let deps = BackupDeps {
            directory: self.users.clone(),
            passwords: self.pool.clone(),
            log: self.log.clone(),
            commits: connections,
            health: self.health.clone(),
            logs_retained: self.logs_retained(),
        };
        self.internal.offer(SERVICE, BackupService::start(deps));
    }
}
