//! Serves the operator's requests. Each node keeps its own history and traces in memory, and a request merges them.

mod publish;
mod retained;

use async_trait::async_trait;
use ciqadamq_codec::from_subscription;
use ciqadamq_core::{
    ApplicationMessage, ClientHistory, Diagnosis, OperationError, Operations, RetainedInfo, SessionControl as _,
    SessionQuery, Statistics, Trace, TraceBatch,
};
use futures::future::join;

use crate::connections::Connections;
use crate::recorder;
use crate::surveys::{Call, named};

#[async_trait]
impl Operations for Connections {
    async fn diagnose(&self, client_id: &str) -> Diagnosis {
        let call = Call::Diagnose(client_id.into());
        let query = SessionQuery { prefix: client_id.into(), limit: 1, ..SessionQuery::default() };
        let (mut sessions, (others, unreachable)) = join(self.list(&query), self.surveys().ask_others(&call)).await;
        let session = sessions.pop().filter(|session| session.clientid == client_id);
        let mut filters = self.sessions().replica().read(|state| {
            named(
                state.session(client_id).into_iter().flat_map(|session| &session.subscriptions).map(from_subscription),
            )
        });
        let (mut history, own) = (ClientHistory::default(), self.surveys().findings(client_id).await);
        for findings in others.into_iter().chain([own]) {
            recorder::merge(&mut history, findings.history);
            if !findings.filters.is_empty() {
                filters = findings.filters;
            }
        }
        if let Some(session) = &session
            && let Some(since) = session.disconnected_at
            && history.last_disconnect.as_ref().is_none_or(|(at, _)| *at < session.connected_at)
        {
            let reason = format!("unknown: node {} has stopped, restarted or dropped its record", session.node);
            history.last_disconnect = Some((since, reason));
        }
        Diagnosis { session, filters, history, unreachable }
    }

    async fn poll_trace(&self, trace: &Trace) -> Result<TraceBatch, OperationError> {
        if self.sessions().is_draining() {
            return Err(unavailable("the node is shutting down"));
        }
        let mut batch = self.env().recorder().poll_trace(trace).map_err(unavailable)?;
        let (others, unreachable) = self.surveys().ask_others::<TraceBatch>(&Call::Trace(trace.clone())).await;
        for other in others {
            batch.events.extend(other.events);
            batch.lost += other.lost;
        }
        batch.events.sort_by_key(|event| event.at);
        Ok(TraceBatch { unreachable, ..batch })
    }

    async fn statistics(&self) -> Statistics {
        let (mut nodes, unreachable) = self.surveys().ask_others(&Call::Statistics).await;
        nodes.push(self.surveys().statistics());
        nodes.sort_by_key(|node| node.id);
        let retained = self.env().scx().extends.retain().await.count().await.max(0) as u64;
        Statistics {
            sessions: self.sessions().replica().read(|state| state.session_count() as u64),
            retained,
            nodes,
            unreachable,
        }
    }

    async fn publish(&self, messages: Vec<ApplicationMessage>) -> Result<Vec<bool>, OperationError> {
        publish::all(self.started()?, messages).await
    }

    async fn list_retained(
        &self,
        filter: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<RetainedInfo>, OperationError> {
        retained::list(self.started()?, self.calls(), filter, after, limit).await.map_err(unavailable)
    }

    async fn read_retained(&self, topic: &str) -> Result<Option<ApplicationMessage>, OperationError> {
        retained::read(self.started()?, self.calls(), topic).await.map_err(unavailable)
    }

    async fn delete_retained(&self, topic: &str) -> Result<bool, OperationError> {
        retained::delete(self.started()?, self.calls(), topic).await.map_err(unavailable)
    }
}

fn unavailable(reason: impl ToString) -> OperationError {
    OperationError::Unavailable(reason.to_string())
}
