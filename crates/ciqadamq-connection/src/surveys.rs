//! Collects each node's part of a diagnosis, a trace or the statistics.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{ClientHistory, InternalService, Lane, NodeId, NodeStatistics, Peers, ServiceError, Trace};
use futures::future::join_all;
use rmqtt::types::Subscribe;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::debug;

use crate::calls::CALL_WAIT;
use crate::env::Env;
use crate::session;
use crate::sessions::Sessions;

pub(crate) const SERVICE: &str = "operations";
/// A diagnosis lists at most this many filters.
const FILTERS_MAX: usize = 1000;

#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Diagnose(String),
    Trace(Trace),
    Statistics,
}

/// One node's part of a diagnosis.
#[derive(Serialize, Deserialize)]
pub(crate) struct Findings {
    pub(crate) history: ClientHistory,
    /// Empty unless the client is connected to this node.
    pub(crate) filters: BTreeMap<String, u8>,
}

/// Asks the other nodes, and responds to them.
pub(crate) struct Surveys {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    /// `None` on a single node.
    peers: Option<Arc<dyn Peers>>,
}

impl Surveys {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, peers: Option<Arc<dyn Peers>>) -> Self {
        Self { env, sessions, peers }
    }

    /// Returns the responses, and the nodes that gave none.
    pub(crate) async fn ask_others<T: DeserializeOwned>(&self, call: &Call) -> (Vec<T>, Vec<NodeId>) {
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

    pub(crate) async fn findings(&self, client_id: &str) -> Findings {
        let filters = match self.sessions.table().get(client_id) {
            Some(session) => named(session::list(&session.engine).await.into_iter()),
            None => BTreeMap::new(),
        };
        Findings { history: self.env.recorder().history_of(client_id), filters }
    }

    pub(crate) fn statistics(&self) -> NodeStatistics {
        NodeStatistics {
            id: self.env.scx().node.id(),
            connections: self.sessions.table().len() as u64,
            received: self.env.metrics().received.get(),
            sent: self.env.metrics().sent.get(),
            dropped: self.env.recorder().dropped_total(),
        }
    }
}

#[async_trait]
impl InternalService for Surveys {
    async fn call(&self, body: Vec<u8>) -> Result<Vec<u8>, ServiceError> {
        let call = postcard::from_bytes(&body).map_err(|error| ServiceError::BadRequest(error.to_string()))?;
        let response = match call {
            Call::Diagnose(client_id) => postcard::to_stdvec(&self.findings(&client_id).await),
            Call::Trace(trace) => postcard::to_stdvec(
                &self
                    .env
                    .recorder()
                    .poll_trace(&trace)
                    .map_err(|error| ServiceError::Unavailable(error.to_string()))?,
            ),
            Call::Statistics => postcard::to_stdvec(&self.statistics()),
        };
        response.map_err(|error| ServiceError::Unavailable(error.to_string()))
    }
}

/// The QoS of each subscription, by its listed name.
pub(crate) fn named(all: impl Iterator<Item = Subscribe>) -> BTreeMap<String, u8> {
    let entry = |Subscribe { topic_filter, opts }| {
        (session::name(&topic_filter, opts.shared_group()).to_string(), opts.qos().value())
    };
    all.take(FILTERS_MAX).map(entry).collect()
}
