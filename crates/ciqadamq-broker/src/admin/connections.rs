//! The handle of a registered broker. It serves clients, takes new settings, keeps within the memory, and drains.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use ciqadamq_core::{FrameHandler, Health, Lag, NodeId, OperationError, QueueConnector};
use ciqadamq_gate::{Gate, GateHandle, Handler};
use rmqtt::types::Publish;
use tokio::time::{sleep, timeout};
use tracing::warn;

use crate::admin::monitor::agreement::Fingerprints;
use crate::admin::monitor::backlogs::Backlogs;
use crate::admin::operations::responder::Responder;
use crate::base::close::Close;
use crate::base::env::Env;
use crate::base::send_sync::impl_send_sync;
use crate::base::settings::Settings;
use crate::base::tasks::Tasks;
use crate::delivery::cluster::lags::record_lag;
use crate::delivery::cluster::surveys::Surveys;
use crate::delivery::shedding::{self, Goal, Scope};
use crate::engine::calls::Calls;
use crate::front::amqp::Connector;
use crate::front::bridges::Bridges;
use crate::front::broker::{Broker, Restored};
use crate::front::{mqtt, reload};
use crate::sessions::Sessions;

const DRAIN_POLL: Duration = Duration::from_millis(10);

/// The connections and sessions of this node. Its methods may be called at any time, also while the node starts.
pub struct Connections {
    pub(crate) env: Arc<Env>,
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) surveys: Arc<Surveys>,
    pub(crate) responder: Arc<Responder>,
    pub(crate) backlogs: Arc<Backlogs>,
    pub(crate) health: Arc<Health>,
    pub(crate) restored: Restored,
    pub(crate) tasks: Tasks,
}

impl_send_sync!(Connections: env, sessions, calls, surveys, responder, backlogs, health, restored, tasks);

/// Receives the frames that other nodes send.
struct Frames(Restored);

impl Connections {
    /// Puts new settings in force for later logins and messages, and closes the connections that gain or lose trust.
    ///
    /// `listener`, `queue_bytes_max` and `connections_max` must stay as they are, because parts are sized by them.
    pub fn reload(&self, settings: Settings) {
        let previous = self.env.replace_settings(settings);
        let settings = self.env.settings();
        if settings.trusted_users != previous.trusted_users {
            self.sessions.table().all().for_each(|session| session.close_if_trust_changed(&settings));
        }
    }

    /// Compares these settings with the other nodes' from now on. `source` returns `None` while it cannot hash them.
    pub fn compare_settings(&self, source: impl Fn() -> Option<Fingerprints> + Send + Sync + 'static) {
        self.responder.agreement().follow(Arc::new(source));
    }

    /// Takes this node's denials out of the list of problems, because a new ACL may allow their topics.
    pub fn forget_denied_publishes(&self) {
        self.env.recorder().forget_denied_publishes();
    }

    /// Removes the subscriptions and bindings that the ACL forbids, from the sessions of this node and of nodes that
    /// are down. A connection is closed if its subscriptions cannot be removed.
    pub async fn remove_forbidden_subscriptions(&self) {
        // A starting node has no connections, and checks its sessions when it restores them.
        if let Ok(broker) = self.started() {
            reload::remove_forbidden(broker).await;
        }
    }

    /// The receiver of the frames that other nodes send.
    pub fn frame_handler(&self) -> Arc<dyn FrameHandler> {
        Arc::new(Frames(self.restored.clone()))
    }

    /// Serves the clients of the gate's listeners. A client that comes before [`crate::Start::restore`] is done waits up to 30 s.
    pub fn serve(&self, mut gate: Gate) -> GateHandle {
        let closed = self.env.metrics().closed_before_connect.clone();
        gate.on_tcp_closed(Arc::new(move |reason: &str| closed.with_label_values(&[reason]).inc()));
        gate.serve(self.handler())
    }

    /// The handler that [`Self::serve`] gives to the gate. Call it within a tokio runtime.
    pub fn handler(&self) -> Handler {
        let restored = self.restored.clone();
        Arc::new(move |accepted| mqtt::spawn(restored.clone(), accepted))
    }

    /// The number of this node's connections that have a session.
    pub fn count(&self) -> usize {
        self.sessions.table().len()
    }

    /// Gives sessions to the clients of the plugin that speaks AMQP.
    pub fn queue_connector(&self) -> Arc<dyn QueueConnector<Publish>> {
        Arc::new(Connector(self.restored.clone()))
    }

    /// Gives queues and publishers to the plugins that bridge to other systems. Call it once.
    pub fn bridges(&self) -> Bridges {
        let roster = self.responder.bridge_roster().clone();
        Bridges::new(
            self.env.clone(),
            self.restored.clone(),
            self.surveys.clone(),
            self.sessions.replica().log.config().limits,
            roster,
            Tasks::new(self.health.clone()),
        )
    }

    /// The memory in the connections' buffers, including the kernel's send queues of the sockets that are full.
    pub fn buffered_bytes(&self) -> usize {
        self.env.memory().buffered_bytes()
    }

    /// Sets the budget of the connections' output. A message waits for it only if its connection must copy over 16 KiB. If
    /// one waits, this closes the stalled connections that hold such copies, and returns their number.
    ///
    /// After the first call, repeat it at least once a second, because only this call resumes the waiting messages.
    pub fn limit_buffers(&self, bytes_max: usize) -> usize {
        let Some(excess_bytes) = self.env.memory().limit_buffers(bytes_max) else { return 0 };
        shedding::shed(&self.env, self.sessions.table().all(), Scope::PrivateCopies, Goal::free(excess_bytes))
    }

    /// Refuses new clients and closes every connection, with DISCONNECT 0x8B in MQTT 5. Persistent sessions stay.
    ///
    /// Returns `false` if some connections are still open after `limit`.
    pub async fn drain(&self, limit: Duration) -> bool {
        self.sessions.begin_drain();
        let all_closed = async {
            self.sessions.close_in_batches().await;
            while self.env.scx().connections.count() > 0 {
                sleep(DRAIN_POLL).await;
            }
            // If this fails, the other nodes or the next start detach the connections and publish their Wills.
            drop(self.sessions.replica().catch_up().await);
            let Ok(broker) = self.started() else { return };
            broker.parked().release_parked();
            broker.subscriptions().rewrites().finish().await;
        };
        let is_drained = timeout(limit, all_closed).await.is_ok();
        // The time limit may have passed before the last batch of connections was asked to close.
        self.sessions.table().all().for_each(|session| session.mailbox.request_close(Close::shutting_down()));
        is_drained
    }

    /// Forwards the last direct messages, and cancels the broker's tasks. Call it after [`Self::drain`], once the APIs
    /// publish nothing more.
    pub async fn stop(&self) {
        if let Some(forwarding) = self.started().ok().and_then(|broker| broker.cluster().forwarding()) {
            forwarding.flush().await;
        }
        self.tasks.cancel_all();
    }

    /// Returns the broker, or an error while the node starts. The API opens before the sessions are restored.
    pub(crate) fn started(&self) -> Result<&Broker, OperationError> {
        self.restored.get().map(Arc::as_ref)
    }

    pub(crate) fn env(&self) -> &Env {
        &self.env
    }

    pub(crate) fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(crate) fn calls(&self) -> &Calls {
        &self.calls
    }

    pub(crate) fn surveys(&self) -> &Surveys {
        &self.surveys
    }
}

#[async_trait]
impl FrameHandler for Frames {
    async fn handle(&self, frame: &[u8]) {
        match self.0.wait().await {
            Ok(broker) => broker.dispatcher().receive(frame).await,
            Err(_) => warn!("message from another node dropped: the sessions are not restored yet"),
        }
    }

    async fn record_lag(&self, node: NodeId, lag: Lag) -> bool {
        let Ok(broker) = self.0.get() else { return false };
        record_lag(broker.env(), broker.replica(), node, lag).await
    }
}
