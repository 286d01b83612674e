//! Serves the operator's requests. Each node keeps its own history and traces in memory, and a request merges them.

mod history;
mod listing;
mod publish;
mod recorder;
mod retained;
mod traces;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use async_trait::async_trait;
use ciqadamq_codec::from_subscription;
use ciqadamq_core::{
    ApplicationMessage, ClientHistory, Diagnosis, InternalService, Lane, NodeId, NodeStatistics, OperationError,
    Operations, RetainedInfo, ServiceError, SessionControl as _, SessionQuery, Statistics, Trace, TraceBatch,
};
use futures::future::{join, join_all};
use rmqtt::types::Subscribe;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::debug;

pub(crate) use self::recorder::Recorder;
use crate::broker::Broker;
use crate::control::CALL_WAIT;
use crate::replica::Failure;
use crate::{Connections, subscriptions};

pub(crate) const SERVICE: &str = "operations";
/// A diagnosis lists at most this many filters.
const FILTERS_MAX: usize = 1000;

/// Responds to the other nodes.
pub(crate) struct Service(pub(crate) Arc<Broker>);

#[derive(Serialize, Deserialize)]
enum Call {
    Diagnose(String),
    Trace(Trace),
    Statistics,
}

/// One node's part of a diagnosis.
#[derive(Serialize, Deserialize)]
struct Findings {
    history: ClientHistory,
    /// Empty unless the client is connected to this node.
    filters: BTreeMap<String, u8>,
}

#[async_trait]
impl Operations for Connections {
    async fn diagnose(&self, client_id: &str) -> Diagnosis {
        let (broker, call) = (&self.broker, Call::Diagnose(client_id.into()));
        let query = SessionQuery { prefix: client_id.into(), limit: 1, ..SessionQuery::default() };
        let (mut sessions, (others, unreachable)) = join(self.list(&query), broker.ask_others(&call)).await;
        let session = sessions.pop().filter(|session| session.clientid == client_id);
        let mut filters = broker.replica.read(|state| {
            named(
                state.session(client_id).into_iter().flat_map(|session| &session.subscriptions).map(from_subscription),
            )
        });
        let (mut history, own) = (ClientHistory::default(), broker.findings(client_id).await);
        for findings in others.into_iter().chain([own]) {
            history::merge(&mut history, findings.history);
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
        if self.broker.is_draining.load(Ordering::Relaxed) {
            return Err(unavailable("the node is shutting down"));
        }
        let mut batch = self.broker.recorder.traces.poll(trace).map_err(unavailable)?;
        let (others, unreachable) = self.broker.ask_others::<TraceBatch>(&Call::Trace(trace.clone())).await;
        for other in others {
            batch.events.extend(other.events);
            batch.lost += other.lost;
        }
        batch.events.sort_by_key(|event| event.at);
        Ok(TraceBatch { unreachable, ..batch })
    }

    async fn statistics(&self) -> Statistics {
        let broker = &self.broker;
        let (mut nodes, unreachable) = broker.ask_others(&Call::Statistics).await;
        nodes.push(broker.statistics());
        nodes.sort_by_key(|node| node.id);
        let retained = broker.scx.extends.retain().await.count().await.max(0) as u64;
        Statistics { sessions: broker.replica.read(|state| state.session_count() as u64), retained, nodes, unreachable }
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
        retained::list(self.started()?, filter, after, limit).await.map_err(unavailable)
    }

    async fn read_retained(&self, topic: &str) -> Result<Option<ApplicationMessage>, OperationError> {
        retained::read(self.started()?, topic).await.map_err(unavailable)
    }

    async fn delete_retained(&self, topic: &str) -> Result<bool, OperationError> {
        retained::delete(self.started()?, topic).await.map_err(unavailable)
    }
}

impl Connections {
    /// The API opens before the sessions are restored.
    pub(crate) fn started(&self) -> Result<&Broker, OperationError> {
        self.broker.restored.get().map(|()| &*self.broker).ok_or_else(|| unavailable("the node is starting"))
    }
}

#[async_trait]
impl InternalService for Service {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        let call = postcard::from_bytes(&body).map_err(|error| ServiceError::BadRequest(error.to_string()))?;
        let response = match call {
            Call::Diagnose(client_id) => postcard::to_stdvec(&self.0.findings(&client_id).await),
            Call::Trace(trace) => {
                postcard::to_stdvec(&self.0.recorder.traces.poll(&trace).map_err(ServiceError::Unavailable)?)
            }
            Call::Statistics => postcard::to_stdvec(&self.0.statistics()),
        };
        response.map_err(|error| ServiceError::Unavailable(error.to_string()))
    }
}

impl Broker {
    /// Returns the responses, and the nodes that gave none.
    async fn ask_others<T: DeserializeOwned>(&self, call: &Call) -> (Vec<T>, Vec<NodeId>) {
        let (mut responses, mut unreachable) = (Vec::new(), Vec::new());
        let Some(peers) = &self.peers else { return (responses, unreachable) };
        let ask = |node| async move {
            let body = peers.call(node, SERVICE, Lane::Common, postcard::to_stdvec(call)?, CALL_WAIT).await?;
            anyhow::Ok(postcard::from_bytes(&body)?)
        };
        let nodes = peers.others();
        for (outcome, node) in join_all(nodes.clone().into_iter().map(ask)).await.into_iter().zip(nodes) {
            match outcome {
                Ok(response) => responses.push(response),
                Err(error) => {
                    debug!(node, %error, "a node did not respond to an operator's request");
                    unreachable.push(node);
                }
            }
        }
        (responses, unreachable)
    }

    async fn findings(&self, client_id: &str) -> Findings {
        let filters = match self.table.get(client_id) {
            Some(session) => named(subscriptions::list(&session.engine).await.into_iter()),
            None => BTreeMap::new(),
        };
        Findings { history: self.recorder.history.of(client_id), filters }
    }

    fn statistics(&self) -> NodeStatistics {
        NodeStatistics {
            id: self.scx.node.id(),
            connections: self.table.len() as u64,
            received: self.metrics.received.get(),
            sent: self.metrics.sent.get(),
            dropped: self.recorder.history.dropped_total(),
        }
    }
}

impl From<Failure> for OperationError {
    fn from(failure: Failure) -> Self {
        unavailable(failure)
    }
}

fn named(all: impl Iterator<Item = Subscribe>) -> BTreeMap<String, u8> {
    let entry = |Subscribe { topic_filter, opts }| {
        (subscriptions::name(&topic_filter, opts.shared_group()).to_string(), opts.qos().value())
    };
    all.take(FILTERS_MAX).map(entry).collect()
}

fn unavailable(reason: impl ToString) -> OperationError {
    OperationError::Unavailable(reason.to_string())
}
