//! The one path by which the import and the management API change queues.

mod layout;
mod settings;

use std::collections::BTreeSet;

pub(crate) use ciqadamq_api::import::QueueEntry;
use ciqadamq_core::{AUDIT, QueueError, QueueRequest, QueueStatus, Queues, SessionControl};
use futures::future::try_join_all;
use serde::{Deserialize, Serialize};
use tracing::info;

pub(crate) use self::layout::{Gap, Layout, SESSION_QUEUE, reserved_name};
pub(crate) use self::settings::{argument, arguments, read_declaration};
use crate::accounts::Order;
use crate::plugin::App;

/// How many bindings are added at once. Concurrent changes share commits.
pub(crate) const CONCURRENT_BINDINGS: usize = 64;
/// How many queues are read each time the replica is locked.
const PAGE: usize = 1000;

/// What merging a queue or an exchange did.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Merged {
    pub(crate) is_created: bool,
    /// A flag or argument in which the existing queue or exchange differs from the document. It keeps its own value.
    pub(crate) differs_in: Option<String>,
    pub(crate) new_bindings: usize,
}

fn queues_of(sessions: &dyn SessionControl) -> Option<&dyn Queues> {
    Some(sessions.operations()?.queues())
}

fn unsupported() -> QueueError {
    QueueError::Unsupported("queues")
}

impl App {
    /// The results of `select` for all queues, sorted by name. Only one page of whole queues is in memory.
    pub(crate) async fn select_queues<T>(&self, mut select: impl FnMut(QueueStatus) -> Option<T>) -> Vec<T> {
        let Some(queues) = queues_of(&*self.deps.sessions) else { return Vec::new() };
        let mut all = Vec::new();
        let mut after = Some(String::new());
        while let Some(name) = after {
            let page = queues.list_queues(&name, PAGE);
            all.extend(page.items.into_iter().filter_map(&mut select));
            after = page.next;
            tokio::task::yield_now().await;
        }
        all
    }

    pub(crate) fn queue(&self, name: &str) -> Option<QueueStatus> {
        queues_of(&*self.deps.sessions)?.queue(name)
    }

    pub(crate) fn bindings(&self, name: &str) -> Vec<String> {
        queues_of(&*self.deps.sessions).map(|queues| queues.bindings(name)).unwrap_or_default()
    }

    /// Creates the queue and the bindings that are missing. As in RabbitMQ, an existing queue keeps its settings.
    pub(crate) async fn merge_queue(&self, order: Order<'_>, entry: &QueueEntry) -> Result<Merged, QueueError> {
        let mut merged = Merged::default();
        match (self.queue(&entry.name), entry.declaration()?) {
            (Some(queue), _) if queue.settings.is_exclusive => return Err(QueueError::Locked),
            (Some(queue), Some(wanted)) => {
                merged.differs_in = queue.declaration().difference(&wanted).map(Into::into);
                if merged.differs_in.is_none() && self.lacks_trusted_creator(&entry.name).await? {
                    // Declare the queue again, because only a declaration in the log can give it a trusted creator.
                    self.change_queue(order, &entry.name, wanted.into_request()).await?;
                }
            }
            (Some(_), None) => {}
            (None, Some(wanted)) => {
                self.change_queue(order, &entry.name, wanted.into_request()).await?;
                merged.is_created = true;
            }
            (None, None) => return Err(QueueError::NotFound),
        }
        let existing: BTreeSet<_> = self.bindings(&entry.name).into_iter().collect();
        let missing: Vec<_> = entry.bindings.difference(&existing).collect();
        for keys in missing.chunks(CONCURRENT_BINDINGS) {
            let requests: Vec<_> = keys.iter().map(|key| QueueRequest::Bind(key.as_str().into())).collect();
            try_join_all(requests.into_iter().map(|request| self.change_queue(order, &entry.name, request))).await?;
        }
        merged.new_bindings = missing.len();
        Ok(merged)
    }

    async fn lacks_trusted_creator(&self, name: &str) -> Result<bool, QueueError> {
        let operations = self.deps.sessions.operations().ok_or_else(unsupported)?;
        let details = operations.named_queue_details(name).await;
        Ok(details.is_ok_and(|details| details.is_some_and(|details| details.lacks_trusted_creator)))
    }

    pub(crate) async fn change_queue(
        &self,
        order: Order<'_>,
        name: &str,
        request: QueueRequest,
    ) -> Result<(), QueueError> {
        self.change_queue_for(None, order, name, request).await
    }

    /// `user` becomes the creator of a new queue.
    ///
    /// Runs as a task, so that a caller who disconnects cannot separate a change from its audit event.
    pub(crate) async fn change_queue_for(
        &self,
        user: Option<String>,
        order: Order<'_>,
        name: &str,
        request: QueueRequest,
    ) -> Result<(), QueueError> {
        if order.dry_run {
            return Ok(());
        }
        if self.queue(name).is_some_and(|queue| queue.settings.is_exclusive) {
            return Err(QueueError::Locked);
        }
        let binding = request.binding();
        let action = match &request {
            QueueRequest::Declare(_) | QueueRequest::DeclareWith(_) | QueueRequest::DeclareFully(..) => "declare",
            QueueRequest::Bind(_) | QueueRequest::BindTo(_) => "bind",
            QueueRequest::Unbind(_) | QueueRequest::UnbindFrom(_) => "unbind",
            QueueRequest::Purge => "purge",
            QueueRequest::Delete { .. } => "delete",
            _ => return Err(QueueError::Unsupported("consumers without a connection")),
        };
        let discards = matches!(request, QueueRequest::Purge | QueueRequest::Delete { .. });
        let sessions = self.deps.sessions.clone();
        let queue = name.to_owned();
        let by = order.by.to_owned();
        let peer = order.peer.map(tracing::field::display);
        let task = tokio::spawn(async move {
            let queues = queues_of(&*sessions).ok_or_else(unsupported)?;
            let outcome = queues.change_queue(user.as_deref(), &queue, request).await;
            // Log a purge or a deletion with an unknown result too, because its messages may be gone.
            if outcome.is_ok() || (discards && matches!(outcome, Err(QueueError::Unavailable(_)))) {
                let count = outcome.as_ref().ok().filter(|_| discards).map(|reply| reply.messages);
                let source = binding.as_ref().map(|binding| binding.source.as_str());
                let key = binding.as_ref().map(|binding| &*binding.key);
                info!(target: AUDIT, event = "queue_changed", queue, action, source, key, count, by, peer, "queue changed");
            }
            outcome.map(drop)
        });
        task.await.map_err(|error| QueueError::Unavailable(error.to_string()))?
    }
}
