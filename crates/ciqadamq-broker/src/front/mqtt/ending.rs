//! The end of a connection: its last messages, its Will, detaching, and the hooks.

use std::future::poll_fn;
use std::num::NonZeroU16;
use std::task::Poll;

use ciqadamq_core::AUDIT;
use ciqadamq_gate::transfer::SMALL_BYTES;
use ciqadamq_session_state::{Detach, Operation};
use rmqtt::inflight::{MomentStatus, OutInflightMessage};
use rmqtt::types::{QoS, Reason};
use tracing::{debug, warn};

use super::Client;
use crate::base::close::Close;
use crate::base::env::guarded;
use crate::base::failure::COMMIT_WAIT;
use crate::base::message::{DropCause, seconds};
use crate::replica::content::Stored;

/// If the client has been silent for less than this, the end of its connection counts as the time it was last seen.
const IDLE_MILLIS_MIN: u64 = 100;

impl Client {
    /// Waits until this lost connection may be ended. Until then the node acts as if it had not noticed the loss. A
    /// takeover, a revocation or a drain ends the wait.
    pub(super) async fn wait_for_turn_to_end(&mut self) {
        let close_requested = poll_fn(|cx| {
            self.session.mailbox.with(|state| {
                state.waker = Some(cx.waker().clone());
                if state.close.is_some() { Poll::Ready(()) } else { Poll::Pending }
            })
        });
        tokio::select! {
            biased;
            () = self.broker.sessions().losses().turn() => {}
            () = close_requested => {}
        }
    }

    /// Ends the connection. The session is released first, so that it does not have to wait for the socket to close.
    pub(super) async fn finish(mut self: Box<Self>, close: Box<Close>) {
        let (broker, session) = (self.broker.clone(), self.session.clone());
        debug!(client_id = &*session.engine.id.client_id, reason = %close.reason, "connection ended");
        broker.recorder().closed(&session.engine.id, session.caller.principal(), &close, session.is_revoked());
        let takeover = self.note_end(&close);
        self.note_memberships_at_qos_0();
        let mailbox = session.mailbox.clone();
        let encoded = mailbox.with(|state| {
            state.has_ended = true;
            state.batch.take()
        });
        if let Some(batch) = encoded.filter(|_| !session.is_revoked()) {
            self.socket.mqtt.append(batch);
        }
        if close.is_shed() {
            self.socket.abandon_if_full();
        }
        self.held = None;
        self.large = None;
        self.count_buffers();
        broker.subscriptions().remove_routes(&session).await;
        // A worker may leave by itself when its node stops serving it.
        if session.caller.is_trusted()
            && (close.is_excused() || broker.sessions().is_draining() || broker.replica().is_cut_off())
        {
            broker.replica().with_node(|node, state| node.excuse(state, session.connection));
        }
        if matches!(close.reason, Reason::ConnectRemoteClose | Reason::ConnectReadWriteError)
            && self.socket.mqtt.has_ignored_stale_releases()
        {
            self.stop_stale_releases().await;
        }
        guarded(self.leave(&close)).await;
        // Detach again, in case a hook in `leave` has panicked. The session must not stay attached.
        broker.replica().detach(session.connection, Detach { publish_will: close.publish_will, ..Detach::default() });
        session
            .caller
            .principal()
            .inspect(|principal| broker.sessions().principals().remove(&principal.client_id, principal.tag));
        broker.sessions().table().remove(session);
        let mut socket = { *self }.socket;
        socket.close(close.code, close.reason_string).await;
        broker.env().memory().release(&mailbox);
        broker.env().alarm().release(&mailbox);
        broker.scx().connections.dec();
        if socket.linger().await
            && let Some(takeover) = takeover
        {
            takeover.confirm(broker.recorder());
        }
    }

    /// rumqttc hangs up at a PUBREL for an identifier that it does not hold, so a restored session would lose its connection
    /// at each QoS 2 message. If the proposal fails, the client hangs up once more.
    async fn stop_stale_releases(&mut self) {
        let replica = self.broker.replica();
        let found = replica.read(|state| self.session.logged(state).map(|session| session.handle()));
        if let Some(handle) = found {
            drop(replica.propose_operation(Operation::TrustPacketIds(handle), None).await);
        }
    }

    async fn leave(&mut self, close: &Close) {
        let disconnect = match &close.reason {
            Reason::ConnectDisconnect(disconnect) if close.code.is_none() => disconnect.clone(),
            _ => None,
        };
        let expiry_secs = match self.session.expiry_secs {
            0 => 0,
            _ => seconds(self.engine.fitter.session_expiry_interval(disconnect.as_ref())),
        };
        let reason = disconnect.is_none().then(|| close.reason.clone());
        if let Err(error) = self.engine.disconnected_set(disconnect, reason).await {
            warn!(client_id = &*self.engine.id.client_id, %error, "session storage did not record a disconnect");
        }
        if expiry_secs > 0 {
            self.broker.parked().park(&self.engine);
        }
        let has_stalled = matches!(close.reason, Reason::ConnectReadWriteTimeout);
        if has_stalled {
            self.report_stall();
        }
        let reports_in_flight = expiry_secs > 0
            && !self.broker.unused_hooks().undelivered
            && !matches!(close.reason, Reason::ConnectKicked(_));
        // Collect these before detaching, which returns the shared messages to their groups.
        let in_flight = if reports_in_flight { self.stored_in_flight() } else { Vec::new() };
        self.detach(Detach { publish_will: close.publish_will, expiry_secs: Some(expiry_secs), truncate: has_stalled })
            .await;
        self.hooks.client_disconnected(close.reason_for_hooks()).await;
        let mailbox = &self.session.mailbox;
        self.broker
            .dispatcher()
            .discard(mailbox, mailbox.with(|state| state.queue.drain()), DropCause::Other(close.reason_for_hooks()))
            .await;
        if expiry_secs == 0 && !mailbox.is_superseded() {
            self.hooks.session_terminated(close.reason_for_hooks()).await;
        } else if !in_flight.is_empty() {
            self.hooks.offline_inflight_messages(self.read_in_flight(in_flight).await).await;
            self.count_buffers();
        }
    }

    /// Detaches from the session, and completes the messages that the client has published. A message that fails is
    /// only logged, because the connection is already ending.
    async fn detach(&mut self, detach: Detach) {
        let (broker, session) = (self.broker.clone(), self.session.clone());
        let idle_millis = self.socket.now().saturating_sub(self.socket.last_read());
        if idle_millis >= IDLE_MILLIS_MIN || session.is_revoked() {
            broker.replica().with_node(|node, state| {
                node.note_idle(state, session.connection, idle_millis.try_into().unwrap_or(u32::MAX));
                if session.is_revoked() {
                    node.suspend(state, session.connection);
                }
            });
        }
        let info = self.engine.connect_info().await.ok().filter(|_| detach.publish_will);
        let delay = info.and_then(|info| Some(info.last_will()?.will_delay_interval().unwrap_or_default()));
        if delay.is_some_and(|delay| delay.is_zero() || detach.expiry_secs == Some(0)) {
            // The Will must arrive after the connection's other messages, on every node.
            drop(self.drain_pipeline().await);
            broker.publisher().flush_forwarded(&mut self.pipeline.order).await;
            if !session.mailbox.is_superseded() {
                let will = broker.wills().prepare_will(&session.engine, || session.is_revoked()).await;
                broker
                    .replica()
                    .with_node(|node, state| node.detach_with_will(state, session.connection, detach, will));
            }
        }
        broker.replica().detach(session.connection, detach);
        drop(self.drain_pipeline().await);
    }

    fn report_stall(&self) {
        let (broker, id) = (&self.broker, &self.engine.id);
        broker.metrics().stalled.inc();
        if let Some(suppressed) = broker.env().log_budget().spend() {
            warn!(
                target: AUDIT,
                event = "client_too_slow",
                username = id.username_ref(),
                client_id = &*id.client_id,
                address = id.remote_addr.map(tracing::field::display),
                check = "limits.lag_secs",
                suppressed,
                "connection closed: the client stopped reading"
            );
        }
    }

    /// The messages of the log that this connection has sent and the client has not acknowledged, oldest first.
    fn stored_in_flight(&self) -> Vec<(NonZeroU16, Stored)> {
        let replica = self.broker.replica();
        replica.read(|state| {
            let window = self.session.logged(state).into_iter().flat_map(|session| session.in_flight());
            let sent = window.filter(|(id, _)| self.logged.in_flight.contains_key(id));
            sent.map(|(id, delivery)| (id, Stored::new(&replica.log, delivery.clone()))).collect()
        })
    }

    /// Reads the unacknowledged messages for OfflineInflightMessages. That hook takes a whole window at once, so a
    /// large window first waits for memory, in case many connections end together.
    async fn read_in_flight(&self, in_flight: Vec<(NonZeroU16, Stored)>) -> Vec<OutInflightMessage> {
        let memory = self.broker.env().memory();
        let bytes = in_flight.iter().map(|(_, stored)| stored.delivery.size as usize).sum();
        if bytes > SMALL_BYTES {
            memory.wait_for_room(COMMIT_WAIT).await;
            memory.count_private(&self.session.mailbox, bytes);
            memory.reserve(&self.session.mailbox, bytes);
        }
        let mut messages = Vec::with_capacity(in_flight.len());
        for (id, stored) in in_flight {
            let (from, mut publish) = self.broker.sessions().contents().for_hooks(&stored).await;
            publish.packet_id = Some(id);
            let status = match publish.qos {
                _ if self.logged.in_flight.get(&id) == Some(&true) => MomentStatus::UnComplete,
                QoS::ExactlyOnce => MomentStatus::UnReceived,
                _ => MomentStatus::UnAck,
            };
            messages.push(OutInflightMessage::new(status, from, publish));
        }
        messages
    }
}
