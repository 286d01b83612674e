//! A user directory that has nothing but voters.

use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::*;

/// The function returns the voters that a node sees, and whether it can confirm them.
pub struct Directory(pub Box<dyn Fn() -> (Vec<NodeId>, bool) + Send + Sync>);

#[async_trait]
impl ClusterPart for Directory {
    fn raft(&self) -> RaftView {
        let (voters, _) = self.0();
        RaftView { voters, term: Some(1), ..ciqadamq_consensus::view(None, None, None, None) }
    }

    async fn add_member(&self, _: NodeId, _: &str) -> Result<(), MembersError> {
        unreachable!()
    }

    async fn remove_member(&self, _: NodeId) -> Result<(), MembersError> {
        unreachable!()
    }
}

#[async_trait]
impl UserDirectory for Directory {
    async fn up_to_date(&self) -> Result<(), DirectoryError> {
        let (_, is_current) = self.0();
        is_current.then_some(()).ok_or(DirectoryError { reason: "not current".into() })
    }

    fn get(&self, _: &str) -> Result<Option<Arc<User>>, DirectoryError> {
        unreachable!()
    }

    fn list(&self, _: &UserQuery) -> Result<UserPage, DirectoryError> {
        unreachable!()
    }

    async fn execute(&self, _: Command) -> Result<Applied, ExecuteError> {
        unreachable!()
    }

    fn revision(&self) -> Revision {
        unreachable!()
    }

    fn observe(&self, _: Arc<dyn UserObserver>) {
        unreachable!()
    }

    fn status(&self) -> DirectoryStatus {
        unreachable!()
    }
}
