//! Requests about named queues, and the queues as administrators see them.

use async_trait::async_trait;
use ciqadamq_core::{Exchanges, Page, QueueError, QueuePolicies, QueueReply, QueueRequest, QueueStatus, Queues};
use ciqadamq_session_state::{Management, QueueCommand, ShareId, State, TopologyChange};

use crate::admin::connections::Connections;
use crate::base::trust::declares_lasting_queue;
use crate::front::broker::Broker;
use crate::front::topology::authors::{author, retired_creator};
use crate::front::topology::queue_changes::{complete, unavailable, within_version};

#[async_trait]
impl Queues for Connections {
    fn list_queues(&self, after: &str, limit: usize) -> Page<QueueStatus> {
        self.sessions().replica().read(|state| {
            let mut queues = state.queues_after(after);
            let items: Vec<_> = queues.by_ref().take(limit).map(|queue| with_effective(state, queue)).collect();
            let next = queues.next().and(items.last()).map(|last| last.name.clone());
            Page::new(items, next)
        })
    }

    fn queue(&self, name: &str) -> Option<QueueStatus> {
        self.sessions().replica().read(|state| Some(with_effective(state, state.queue(name)?)))
    }

    fn bindings(&self, name: &str) -> Vec<String> {
        self.sessions().replica().read(|state| state.queue_bindings(name).map(Into::into).collect())
    }

    async fn change_queue(
        &self,
        on_behalf_of: Option<&str>,
        name: &str,
        request: QueueRequest,
    ) -> Result<QueueReply, QueueError> {
        change(self.started().map_err(unavailable)?, on_behalf_of, name, request).await
    }

    fn exchanges(&self) -> &dyn Exchanges {
        self
    }

    fn policies(&self) -> &dyn QueuePolicies {
        self
    }
}

fn with_effective(state: &State, mut queue: QueueStatus) -> QueueStatus {
    queue.effective = state.effective_declaration(ShareId(queue.id));
    queue
}

async fn change(
    broker: &Broker,
    username: Option<&str>,
    name: &str,
    request: QueueRequest,
) -> Result<QueueReply, QueueError> {
    let replica = broker.replica();
    replica.hold().await;
    let request = within_version(replica, request)?;
    let command = QueueCommand { session: None, name: name.into(), request: request.clone() };
    let author = username.map(|username| author(broker, username, declares_lasting_queue(name, &request)));
    let mut management = Management::new(TopologyChange::Queue(command));
    management.author = author.transpose().map_err(unavailable)?;
    management.retired_creator = retired_creator(broker, name, &request);
    let commit = replica.operate(management.encode(replica.version())).await.map_err(unavailable)?;
    complete(replica, name, &request, commit).await
}
