//! Asks a node what only it knows: its part of a diagnosis, a trace, a queue or the statistics, and its clean sessions.

use std::collections::BTreeSet;
use std::sync::Arc;

use ciqadamq_core::{Lane, NodeId, Peers, QueueQuery, Trace, filter_matches, topic_of_user};
use futures::future::join_all;
use rmqtt::types::{ClientId, Id, Subscribe, TopicName};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::debug;

use crate::base::env::Env;
use crate::delivery::cluster::CALL_WAIT;
use crate::sessions::{Sessions, session};

pub(crate) const SERVICE: &str = "operations";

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
    Faults,
    /// Asks which bridge queues a node has configured.
    BridgeQueues,
    /// Asks for [`ciqadamq_core::Sample::refused`], which the response to [`Self::Timeline`] lacks.
    Refusals(i64),
    /// Makes a node refuse logins, so that a restore can begin.
    PauseLogins,
    /// Asks for [`crate::base::limits::suspects::Suspects`].
    Suspects,
    /// Asks for the devices that are stuck on a node.
    Stuck(DeviceChoice),
    /// Asks for the fingerprints of the settings on which the nodes must agree.
    Settings,
    /// Asks for [`crate::base::recorder::PublisherSample`].
    Publishers,
    /// Asks for the [`crate::base::targets::Target`] of the group with this `NAME/FILTER`.
    Target(String),
    /// Asks for the clients of this userid that have left a node.
    PastClients(String),
    /// Makes a node forget those clients, because the userid was erased.
    ForgetUserid(String),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum DeviceChoice {
    All,
    Userid(String),
    ClientId(String),
}

/// Asks the other nodes.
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

    /// Asks one node. If that is this node, `own` gives the response.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        call: Call,
        own: impl Future<Output = T>,
    ) -> anyhow::Result<T> {
        let Some(peers) = self.peers.as_ref().filter(|_| node != self.env.scx().node.id()) else {
            return Ok(own.await);
        };
        let response = peers
            .call(node, SERVICE, Lane::Common, postcard::to_stdvec(&call)?, CALL_WAIT)
            .await
            .inspect_err(|error| debug!(node, %error, "a node did not respond to an operator's request"))?;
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

    /// Like [`Self::subscribed`], for any node. The result is empty if that node does not respond.
    pub(crate) async fn subscribed_on(&self, node: NodeId, template: &str, userids: BTreeSet<String>) -> Vec<String> {
        let call = Call::Subscribed(template.into(), userids.clone());
        self.ask(node, call, self.subscribed(template, userids)).await.unwrap_or_default()
    }

    /// Returns the userids for whose topics a clean session on this node has subscribed. The session has that userid, or
    /// is an ordinary user's and names it in its filter. See [`ciqadamq_session_state::State::has_device_for`].
    pub(crate) async fn subscribed(&self, template: &str, userids: BTreeSet<String>) -> Vec<String> {
        let node = self.env.scx().node.id();
        let router = self.env.scx().extends.router().await;
        let mut subscribed = Vec::new();
        for userid in userids {
            let topic = TopicName::from(topic_of_user(template, &userid).unwrap_or_default());
            // Routing reports the error, and the message then reaches no clean session.
            let mut by_node = router.matches(Id::from(node, ClientId::default()), &topic).await.unwrap_or_default();
            for (_, client_id, ..) in by_node.remove(&node).unwrap_or_default() {
                let Some(session) = self.sessions.table().get(&client_id) else { continue };
                let is_own = self.sessions.replica().read(|state| {
                    state.session(&client_id).is_some_and(|session| session.owner.userid.as_deref() == Some(&userid))
                });
                let names_user = |own: &Subscribe| {
                    filter_matches(&own.topic_filter, &topic) && !filter_matches(&own.topic_filter, template)
                };
                if is_own || session.account.is_some() && session::list(&session.engine).await.iter().any(names_user) {
                    subscribed.push(userid);
                    break;
                }
            }
        }
        subscribed
    }
}
