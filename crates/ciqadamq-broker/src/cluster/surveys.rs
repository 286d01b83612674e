//! Asks a node what only it knows: its part of a diagnosis, a trace, a queue or the statistics, and its clean sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{
    ClientHistory, InternalService, Lane, NodeId, NodeStatistics, Peers, QueueQuery, Sample, ServiceError, Trace,
    filter_matches, topic_of_user,
};
use futures::future::join_all;
use rmqtt::types::Subscribe;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::debug;

use crate::base::env::Env;
use crate::cluster::calls::CALL_WAIT;
use crate::operations::timeline::Timeline;
use crate::operations::{purge_direct, read_direct};
use crate::replica::view;
use crate::sessions::{Sessions, session};

pub(crate) const SERVICE: &str = "operations";
/// A diagnosis lists at most this many filters.
const FILTERS_MAX: usize = 1000;

/// Add variants at the end: their positions are the wire format. A node refuses those that it does not know.
#[derive(Serialize, Deserialize)]
pub(crate) enum Call {
    Diagnose(String),
    Trace(Trace),
    Statistics,
    Departure(String),
    FailedLogins(String),
    Timeline(i64),
    ReadQueue(String, QueueQuery),
    PurgeQueue(String),
    Incidents,
    /// Asks which of these userids have subscribed to their topic. The string is the topic of a message with a list.
    Subscribed(String, BTreeSet<String>),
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
    timeline: Arc<Timeline>,
}

impl Surveys {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, peers: Option<Arc<dyn Peers>>) -> Self {
        let timeline = Arc::new(Timeline::new(env.clone(), sessions.clone()));
        Self { env, sessions, peers, timeline }
    }

    pub(crate) fn timeline(&self) -> &Arc<Timeline> {
        &self.timeline
    }

    /// Asks one node, which may be this one.
    pub(crate) async fn ask<T: DeserializeOwned>(&self, node: NodeId, call: Call) -> anyhow::Result<T> {
        let request = postcard::to_stdvec(&call)?;
        let response = match self.peers.as_ref().filter(|_| node != self.env.scx().node.id()) {
            Some(peers) => peers
                .call(node, SERVICE, Lane::Common, request, CALL_WAIT)
                .await
                .inspect_err(|error| debug!(node, %error, "a node did not respond to an operator's request"))?,
            None => self.call(request).await?,
        };
        Ok(postcard::from_bytes(&response)?)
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

    /// Returns the userids that have a session on this node with a subscription to their topic.
    async fn subscribed(&self, template: &str, userids: BTreeSet<String>) -> Vec<String> {
        let mut subscribed = Vec::new();
        for userid in userids {
            let topic = topic_of_user(template, &userid).unwrap_or_default();
            let client_ids: Vec<_> = self
                .sessions
                .replica()
                .read(|state| state.sessions_with_userid(&userid).map(|session| session.client_id.clone()).collect());
            for session in client_ids.iter().filter_map(|client_id| self.sessions.table().get(client_id)) {
                if session::list(&session.engine).await.iter().any(|own| filter_matches(&own.topic_filter, &topic)) {
                    subscribed.push(userid);
                    break;
                }
            }
        }
        subscribed
    }

    /// Returns this node's id, and its samples that are later than `since`.
    pub(crate) fn samples(&self, since: i64) -> (NodeId, Vec<Sample>) {
        (self.env.scx().node.id(), self.timeline.since(since))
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
            Call::Departure(client_id) => postcard::to_stdvec(&self.env.recorder().departure(&client_id)),
            Call::FailedLogins(username) => postcard::to_stdvec(&self.env.recorder().failed_logins(&username)),
            Call::Timeline(since) => postcard::to_stdvec(&self.samples(since)),
            Call::ReadQueue(client_id, query) => postcard::to_stdvec(&read_direct(&self.sessions, &client_id, query)),
            Call::PurgeQueue(client_id) => postcard::to_stdvec(&purge_direct(&self.sessions, &client_id)),
            Call::Incidents => postcard::to_stdvec(&self.env.metrics().discards.incidents.recent()),
            Call::Subscribed(template, userids) => postcard::to_stdvec(&self.subscribed(&template, userids).await),
        };
        response.map_err(|error| ServiceError::Unavailable(error.to_string()))
    }
}

/// The QoS of each subscription, by its listed name.
pub(crate) fn named(all: impl Iterator<Item = Subscribe>) -> BTreeMap<String, u8> {
    let entry = |Subscribe { topic_filter, opts }| {
        (view::name(&topic_filter, opts.shared_group()).to_string(), opts.qos().value())
    };
    all.take(FILTERS_MAX).map(entry).collect()
}
