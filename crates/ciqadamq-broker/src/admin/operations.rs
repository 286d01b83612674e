//! Serves the operator's requests. Each node keeps its own history and traces in memory, and a request merges them.

pub(crate) mod commits;
pub(crate) mod control;
mod diagnosis;
pub(crate) mod exchanges;
pub(crate) mod failed;
mod groups;
mod lanes;
pub(crate) mod listing;
pub(crate) mod named_queues;
mod policies;
mod publish;
mod queue_details;
mod queues;
mod recent_logins;
pub(crate) mod responder;
mod retained;
mod store;
pub(crate) mod stuck;
pub(crate) mod timeline;
mod userids;

use async_trait::async_trait;
use ciqadamq_core::{
    ApplicationMessage, DeclareOutcome, DelayedId, DelayedMessage, DelayedQuery, FailedAction, FailedLogin,
    FailedLogins, FailedPage, FailedState, GroupDeclaration, Inspection, LaneChoice, OperationError, Operations, Page,
    Problems, PublishRequest, PublishResult, QueueDetails, QueuePage, QueueQuery, RetainedInfo, SessionDetails,
    SessionQuery, SharedGroup, Statistics, StoreAccount, StoreStatus, StuckDevices, Timeline, Trace, TraceBatch,
    UserPresence, WorkLane, WorkSettings,
};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Feature, GroupChange};

use crate::admin::connections::Connections;
use crate::admin::monitor::problems;
use crate::admin::operations::listing::{Search, VISITS_MAX};
use crate::base::failure::Failure;
use crate::base::recorder;
use crate::delivery::cluster::surveys::{Call, DeviceChoice};

#[async_trait]
impl Operations for Connections {
    async fn inspect(&self, client_id: &str) -> Inspection {
        diagnosis::inspect(self, client_id).await
    }

    async fn search_sessions(&self, query: &SessionQuery, online: Option<bool>) -> Page<SessionDetails> {
        self.search(Search { query, online, visits_max: VISITS_MAX }).await
    }

    async fn presence(&self, userids: &[String]) -> Result<Vec<UserPresence>, OperationError> {
        // A partitioned node would report outdated presence.
        if self.started()?.replica().hold().await != Availability::Leased {
            return Err(Failure::NoQuorum.into());
        }
        self.calls().refresh().await;
        Ok(self.sessions().replica().read(|state| {
            let describe = |userid: &String| {
                let found = state.presence(userid);
                UserPresence { online: found.online, devices: found.devices, last_seen: found.last_seen }
            };
            userids.iter().map(describe).collect()
        }))
    }

    async fn failed_logins(&self, username: &str) -> Result<FailedLogins, OperationError> {
        let call = Call::FailedLogins(username.into());
        let (others, unreachable) = self.surveys().ask_others::<Vec<FailedLogin>>(&call).await;
        let mut found = FailedLogins { logins: self.env().recorder().failed_logins(username), unreachable };
        others.into_iter().flatten().for_each(|login| recorder::merge_login(&mut found.logins, login));
        Ok(found)
    }

    async fn stuck_devices(&self, userid: Option<&str>) -> Result<StuckDevices, OperationError> {
        let choice = userid.map_or(DeviceChoice::All, |userid| DeviceChoice::Userid(userid.into()));
        Ok(stuck::list(self, choice).await)
    }

    async fn read_queue(&self, client_id: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError> {
        queues::read(self, client_id, query).await
    }

    async fn purge_queue(&self, client_id: &str) -> Result<Option<usize>, OperationError> {
        queues::purge(self, client_id).await
    }

    async fn shared_groups(&self, after: Option<&str>, limit: usize) -> Result<Page<SharedGroup>, OperationError> {
        let replica = self.started()?.replica();
        self.calls().refresh().await;
        Ok(replica.read(|state| groups::page(state, after, limit)))
    }

    async fn read_group(
        &self,
        name: &str,
        filter: &str,
        query: QueueQuery,
    ) -> Result<Option<QueuePage>, OperationError> {
        queues::read_backlog(self, |state| state.share(&groups::key(name, filter)), query).await
    }

    async fn purge_group(&self, name: &str, filter: &str) -> Result<Option<usize>, OperationError> {
        groups::purge(self, groups::key(name, filter)).await
    }

    async fn declare_group(
        &self,
        name: &str,
        filter: &str,
        declaration: GroupDeclaration,
    ) -> Result<DeclareOutcome, OperationError> {
        groups::declare(self, name, filter, GroupChange::Declare(declaration)).await
    }

    async fn declare_work_queue(
        &self,
        name: &str,
        filter: &str,
        declaration: GroupDeclaration,
        settings: Option<WorkSettings>,
    ) -> Result<DeclareOutcome, OperationError> {
        if settings.is_none() && !self.started()?.replica().has(Feature::WorkQueues) {
            return self.declare_group(name, filter, declaration).await;
        }
        groups::declare(self, name, filter, GroupChange::DeclareWork(declaration, settings)).await
    }

    async fn read_failed(
        &self,
        name: &str,
        filter: &str,
        state: FailedState,
        query: QueueQuery,
    ) -> Result<Option<FailedPage>, OperationError> {
        failed::read(self, &groups::key(name, filter), state, query).await
    }

    async fn handle_failed(
        &self,
        name: &str,
        filter: &str,
        state: FailedState,
        id: Option<u64>,
        action: FailedAction,
    ) -> Result<Option<usize>, OperationError> {
        failed::handle(self.started()?.replica(), &groups::key(name, filter), state, id, action).await
    }

    async fn read_lanes(
        &self,
        name: &str,
        filter: &str,
        only: Option<&LaneChoice>,
        after: Option<u64>,
        limit: usize,
    ) -> Result<Option<Page<WorkLane>>, OperationError> {
        lanes::read(self, &groups::key(name, filter), only, (after, limit)).await
    }

    async fn resume_lanes(
        &self,
        name: &str,
        filter: &str,
        only: Option<&LaneChoice>,
    ) -> Result<Option<usize>, OperationError> {
        lanes::resume(self.started()?.replica(), &groups::key(name, filter), only).await
    }

    async fn empty_lane(&self, name: &str, filter: &str, lane: &LaneChoice) -> Result<Option<usize>, OperationError> {
        lanes::empty(self, &groups::key(name, filter), lane).await
    }

    async fn delete_group(&self, name: &str, filter: &str) -> Result<Option<usize>, OperationError> {
        groups::delete(self, groups::key(name, filter)).await
    }

    async fn groups_ending_with(
        &self,
        username: &str,
        keep_sessions: bool,
        limit: usize,
    ) -> Result<Vec<SharedGroup>, OperationError> {
        let replica = self.started()?.replica();
        self.calls().refresh().await;
        Ok(replica.read(|state| groups::ending_with(state, username, keep_sessions, limit)))
    }

    async fn has_input_queue(&self, username: &str) -> Result<bool, OperationError> {
        let replica = self.started()?.replica();
        Ok(replica.read(|state| state.sessions_of(username).any(|own| state.input_queue_of(&own.client_id).is_some())))
    }

    async fn group_details(&self, name: &str, filter: &str) -> Result<Option<QueueDetails>, OperationError> {
        queue_details::of_group(self, &groups::key(name, filter)).await
    }

    async fn named_queue_details(&self, name: &str) -> Result<Option<QueueDetails>, OperationError> {
        queue_details::of_queue(self, name)
    }

    async fn read_named_queue(&self, name: &str, query: QueueQuery) -> Result<Option<QueuePage>, OperationError> {
        queues::read_backlog(self, |state| state.queue_id(name), query).await
    }

    async fn problems(&self) -> Result<Problems, OperationError> {
        problems::list(self).await
    }

    async fn store_status(&self, limit: usize) -> Result<StoreStatus, OperationError> {
        store::status(self, limit).await
    }

    async fn store_account(&self, userid: &str) -> Result<StoreAccount, OperationError> {
        store::account(self, userid)
    }

    async fn list_delayed(&self, query: &DelayedQuery) -> Result<Page<DelayedMessage>, OperationError> {
        store::list_delayed(self, query).await
    }

    async fn cancel_delayed(&self, id: DelayedId) -> Result<bool, OperationError> {
        store::cancel_delayed(self, id).await
    }

    fn queues(&self) -> &dyn ciqadamq_core::Queues {
        self
    }

    fn userids(&self) -> &dyn ciqadamq_core::Userids {
        self
    }

    async fn timeline(&self, since: i64) -> Result<Timeline, OperationError> {
        let (mut nodes, unreachable) = self.responder.samples_of_others(since).await;
        nodes.push(self.responder.samples(since));
        nodes.sort_by_key(|(id, _)| *id);
        let replica = self.sessions().replica();
        let limits = replica.read(|state| replica.log.limits_in(state));
        let mut timeline = Timeline::default();
        timeline.interval_secs = timeline::INTERVAL_SECS;
        timeline.store_bytes_max = limits.store_bytes;
        timeline.store_messages_max = limits.store_messages;
        timeline.nodes = nodes;
        timeline.unreachable = unreachable;
        Ok(timeline)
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
        nodes.push(self.responder.statistics());
        nodes.sort_by_key(|node| node.id);
        let retained = self.env().scx().extends.retain().await.count().await.max(0) as u64;
        Statistics {
            sessions: self.sessions().replica().read(|state| state.session_count() as u64),
            retained,
            nodes,
            unreachable,
        }
    }

    async fn publish(&self, requests: Vec<PublishRequest>) -> Result<Vec<PublishResult>, OperationError> {
        publish::all(self.started()?, requests).await
    }

    fn trusted_names(&self) -> Vec<String> {
        self.env.settings().trusted_users.iter().cloned().collect()
    }

    async fn search_retained(
        &self,
        filter: &str,
        after: &str,
        limit: usize,
    ) -> Result<Page<RetainedInfo>, OperationError> {
        retained::list(self.started()?, self.calls(), filter, after, limit, VISITS_MAX).await.map_err(unavailable)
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
