//! Responds to the surveys of other nodes with what only this node knows.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use ciqadamq_core::{ClientHistory, InternalService, NodeId, NodeStatistics, Sample, ServiceError};
use futures::future::join_all;
use rmqtt::types::Subscribe;
use serde::{Deserialize, Serialize};

use crate::admin::monitor::agreement::Agreement;
use crate::admin::operations::queues::{purge_direct, read_direct};
use crate::admin::operations::stuck;
use crate::admin::operations::timeline::Timeline;
use crate::base::env::Env;
use crate::delivery::cluster::surveys::{Call, Surveys};
use crate::front::bridges::StartedRoster;
use crate::replica::view;
use crate::sessions::{Sessions, session};

/// A diagnosis lists at most this many filters.
const FILTERS_MAX: usize = 1000;

/// One node's part of a diagnosis.
#[derive(Serialize, Deserialize)]
pub(crate) struct Findings {
    pub(crate) history: ClientHistory,
    /// Empty unless the client is connected to this node.
    pub(crate) filters: BTreeMap<String, u8>,
}

pub(crate) struct Responder {
    env: Arc<Env>,
    sessions: Arc<Sessions>,
    surveys: Arc<Surveys>,
    timeline: Arc<Timeline>,
    agreement: Arc<Agreement>,
    bridge_roster: StartedRoster,
}

impl Responder {
    pub(crate) fn new(env: Arc<Env>, sessions: Arc<Sessions>, surveys: Arc<Surveys>) -> Self {
        let timeline = Arc::new(Timeline::new(env.clone(), sessions.clone()));
        let agreement = Arc::new(Agreement::new(env.scx().node.id(), surveys.clone()));
        Self { env, sessions, surveys, timeline, agreement, bridge_roster: Arc::default() }
    }

    pub(crate) fn bridge_roster(&self) -> &StartedRoster {
        &self.bridge_roster
    }

    pub(crate) fn timeline(&self) -> &Arc<Timeline> {
        &self.timeline
    }

    pub(crate) fn agreement(&self) -> &Arc<Agreement> {
        &self.agreement
    }

    pub(crate) async fn findings(&self, client_id: &str) -> Findings {
        let filters = match self.sessions.table().get(client_id) {
            Some(session) => named(session::list(&session.engine).await.into_iter()),
            None => BTreeMap::new(),
        };
        Findings { history: self.env.recorder().history_of(client_id), filters }
    }

    /// Returns the other nodes' samples that are later than `since`, and the nodes that did not respond.
    pub(crate) async fn samples_of_others(&self, since: i64) -> (Vec<(NodeId, Vec<Sample>)>, Vec<NodeId>) {
        let (mut nodes, unreachable) = self.surveys.ask_others::<(NodeId, Vec<Sample>)>(&Call::Timeline(since)).await;
        // Ask for these afterwards, so that they cover all samples, and do not wait twice for a node that is down.
        let ask = |node| self.surveys.ask(node, Call::Refusals(since), async move { self.refusals(since) });
        let refusals = join_all(nodes.iter().map(|(node, _)| ask(*node))).await;
        for ((_, samples), refusals) in nodes.iter_mut().zip(refusals) {
            let Ok(refusals) = refusals else { continue };
            samples.iter_mut().for_each(|sample| sample.refused = refusals.get(&sample.at).copied().unwrap_or(0));
        }
        (nodes, unreachable)
    }

    /// Returns this node's id, and its samples that are later than `since`.
    pub(crate) fn samples(&self, since: i64) -> (NodeId, Vec<Sample>) {
        (self.env.scx().node.id(), self.timeline.since(since))
    }

    /// This node's count of refusals, by the time of each sample.
    fn refusals(&self, since: i64) -> BTreeMap<i64, u64> {
        self.timeline.since(since).iter().map(|sample| (sample.at, sample.refused)).collect()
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
impl InternalService for Responder {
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
            Call::PastClients(userid) => postcard::to_stdvec(&self.env.recorder().past_clients(&userid)),
            Call::ForgetUserid(userid) => {
                self.env.recorder().forget_userid(&userid);
                Ok(Vec::new())
            }
            Call::Timeline(since) => postcard::to_stdvec(&self.samples(since)),
            Call::ReadQueue(client_id, query) => postcard::to_stdvec(&read_direct(&self.sessions, &client_id, query)),
            Call::PurgeQueue(client_id) => postcard::to_stdvec(&purge_direct(&self.sessions, &client_id)),
            Call::Incidents => postcard::to_stdvec(&self.env.metrics().discards.incidents.recent()),
            Call::Refusals(since) => postcard::to_stdvec(&self.refusals(since)),
            Call::Suspects => postcard::to_stdvec(&self.env.suspects().all()),
            Call::Stuck(choice) => {
                postcard::to_stdvec(&stuck::on_this_node(&self.env, self.sessions.replica(), &choice))
            }
            Call::Settings => postcard::to_stdvec(&self.agreement.report()),
            Call::Publishers => postcard::to_stdvec(&self.env.recorder().publishers(self.sessions.replica().log.now())),
            Call::Target(group) => postcard::to_stdvec(&self.env.targets().get(&group)),
            Call::Faults => postcard::to_stdvec(&self.env.faults().current()),
            Call::Subscribed(template, userids) => {
                postcard::to_stdvec(&self.surveys.subscribed(&template, userids).await)
            }
            Call::PauseLogins => {
                self.sessions.login_pause().begin();
                Ok(Vec::new())
            }
            Call::BridgeQueues => {
                let is_starting = || ServiceError::Unavailable("the node is starting".into());
                postcard::to_stdvec(&self.bridge_roster.get().ok_or_else(is_starting)?.names())
            }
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
