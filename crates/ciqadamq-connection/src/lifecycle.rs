//! What follows the end of a connection: the Will, going offline, and the end of the session.

use std::sync::Arc;
use std::time::Duration;

use ciqadamq_session_store::Notes;
use rmqtt::inflight::{MomentStatus, OutInflightMessage};
use rmqtt::types::{From, Publish, QoS, Reason};
use rmqtt::utils::timestamp_millis;
use tokio::time::Instant;
use tracing::warn;

use crate::broker::Broker;
use crate::message::Message;
use crate::session::{Close, Session, State};
use crate::storage::Stored;
use crate::subscriptions;
use crate::table::{ClientLock, LOCK_WAIT};

/// The Client Identifier stayed locked, or the connection did not detach in time.
pub(crate) struct Busy;

impl Broker {
    /// Takes a session offline. Its connection calls this once, without the lock, which a takeover may hold.
    pub(crate) async fn detach(self: &Arc<Self>, session: &Arc<Session>, close: &Close) {
        let (engine, hooks) = (session.engine(), session.hooks());
        let disconnect = match &close.reason {
            Reason::ConnectDisconnect(disconnect) if close.code.is_none() => disconnect.clone(),
            _ => None,
        };
        let mut expiry = session.with(|state| state.expiry);
        if !expiry.is_zero() {
            expiry = engine.fitter.session_expiry_interval(disconnect.as_ref());
        }
        let reason = disconnect.is_none().then(|| close.reason.clone());
        if let Err(error) = engine.disconnected_set(disconnect, reason).await {
            warn!(client_id = &*session.client_id, %error, "session storage did not record a disconnect");
        }
        let info = engine.connect_info().await.ok().filter(|_| close.publish_will);
        let will_delay = info.and_then(|info| Some(info.last_will()?.will_delay_interval().unwrap_or_default()));
        let now = timestamp_millis();
        session.with(|state| {
            (state.expiry, state.disconnected_at) = (expiry, now);
            state.will_at = will_delay.map(|delay| Instant::now() + delay.min(expiry));
        });
        if let Some(Stored { store, no }) = &session.stored {
            store.change(*no, |record| {
                record.disconnected_at = Some(now);
                record.expiry_secs = expiry.as_secs().try_into().unwrap_or(u32::MAX);
                record.will_pending = will_delay.is_some();
            });
        }
        self.publish_due_will(session).await;
        hooks.client_disconnected(close.reason.clone()).await;
        if !expiry.is_zero() && !matches!(close.reason, Reason::ConnectKicked(_)) {
            let in_flight = session.with(in_flight_messages);
            if !in_flight.is_empty() {
                hooks.offline_inflight_messages(in_flight).await;
            }
        }
        session.unlink();

        // This waits out a takeover, after which the session is online again or gone.
        let lock = self.table.lock(&session.client_id, LOCK_WAIT).await;
        match lock.filter(|_| session.with(|state| state.is_over())) {
            Some(lock) => self.terminate(&lock, session, close.reason.clone()).await,
            None => self.start_expiry(session),
        }
    }

    /// Starts the timers of a session, if it is offline.
    pub(crate) fn start_expiry(&self, session: &Arc<Session>) {
        session.with(|state| {
            if state.is_over() {
                state.expires_at = Some(Instant::now());
            } else if state.link.is_none() && state.expires_at.is_none() {
                state.expires_at = Some(Instant::now() + state.expiry.saturating_sub(state.offline_for()));
            }
        });
        self.timers.update(session);
    }

    /// Acts on the deadlines of an offline session that have passed.
    pub(crate) async fn handle_due(self: &Arc<Self>, session: &Arc<Session>) {
        if let Some(lock) = self.table.lock(&session.client_id, LOCK_WAIT).await {
            if session.with(|state| state.is_over()) {
                self.terminate(&lock, session, Reason::SessionExpiration).await;
            } else {
                self.publish_due_will(session).await;
            }
        }
        self.timers.update(session);
    }

    /// Ends a session, online or offline, if it meets `condition`. Returns whether there was such a session.
    pub(crate) async fn end(
        self: &Arc<Self>,
        client_id: &str,
        close: Box<Close>,
        condition: fn(&State) -> bool,
    ) -> Result<bool, Busy> {
        let (broker, client_id) = (self.clone(), client_id.to_owned());
        // An HTTP handler is dropped when its caller leaves. The task keeps that from ending a session halfway.
        let ending = tokio::spawn(async move {
            let lock = broker.table.lock(&client_id, LOCK_WAIT).await.ok_or(Busy)?;
            let Some(session) = lock.session().filter(|session| session.with(|state| condition(state))) else {
                return Ok(false);
            };
            session.request_close(close.clone());
            if !session.wait_offline(LOCK_WAIT).await {
                return Err(Busy);
            }
            session.with(|state| state.will_at.take_if(|_| !close.publish_will));
            broker.terminate(&lock, &session, close.reason).await;
            broker.sync(&session).await;
            Ok(true)
        });
        ending.await.unwrap_or(Err(Busy))
    }

    /// Ends an offline session, unless it has ended already.
    pub(crate) async fn terminate(self: &Arc<Self>, lock: &ClientLock<'_>, session: &Arc<Session>, reason: Reason) {
        if session.with(|state| state.has_ended) {
            return;
        }
        for subscription in subscriptions::list(&session.engine()).await {
            self.remove_route(&session.client_id, &subscription.topic_filter, subscription.opts.shared_group()).await;
        }
        // The end of the session cuts the Will Delay Interval short (MQTT-3.1.2-8).
        if session.with(|state| state.will_at.take()).is_some() {
            self.publish_will(session).await;
        }
        let (left, principal) = session.with(|state| {
            state.has_ended = true;
            (state.queue.drain(), state.principal.clone())
        });
        self.timers.update(session);
        let (shared, own) = left.into_iter().partition(|delivery| delivery.share.is_some());
        // Stored for their new members before this session leaves the store.
        self.redeliver_later(self.redeliver(shared).await);
        self.discard(session, own, reason.clone()).await;
        if let Some(Stored { store, no }) = &session.stored {
            store.end(*no);
        }
        session.hooks().session_terminated(reason).await;
        if let Some(principal) = principal {
            self.principals.remove(&principal.client_id, principal.tag);
        }
        lock.remove();
    }

    pub(crate) async fn publish_due_will(self: &Arc<Self>, session: &Session) {
        if session.with(|state| state.will_at.take_if(|at| *at <= Instant::now())).is_some() {
            self.publish_will(session).await;
        }
    }

    async fn publish_will(self: &Arc<Self>, session: &Session) {
        let engine = session.engine();
        let info = engine.connect_info().await.ok();
        let Some(Ok(will)) = info.as_ref().and_then(|info| info.last_will()).map(Publish::try_from) else { return };
        let from = From::from_lastwill(engine.id.clone());
        let publish = session.hooks().message_publish(from.clone(), &will).await.unwrap_or(will);
        if session.with(|state| state.is_revoked()) {
            return;
        }
        let message = Message::new(from, publish);
        let msg_id = self.archive(&engine, &message).await;
        if let Err(refusal) = self.retain(&engine, &message, msg_id).await {
            self.report_unstored(&message, &refusal);
        }
        self.metrics.received.inc();
        let routed = self.route(Arc::new(message), msg_id).await;
        self.report_if_unrouted(&routed).await;
        // One commit stores the Will and marks it as published.
        let will_of = session.stored.as_ref().map(|stored| stored.no);
        self.forward(vec![routed], Notes { will_of, ..Notes::default() }).await;
        if let Some(Stored { store, no }) = &session.stored {
            // The store may have refused the message.
            store.change(*no, |record| record.will_pending = false);
        }
    }
}

impl State {
    pub(crate) fn offline_for(&self) -> Duration {
        Duration::from_millis((timestamp_millis() - self.disconnected_at).try_into().unwrap_or(0))
    }
}

fn in_flight_messages(state: &mut State) -> Vec<OutInflightMessage> {
    let all = state.queue.in_flight().into_iter().map(|(id, sent)| {
        let status = match sent.delivery.qos {
            _ if sent.is_received => MomentStatus::UnComplete,
            QoS::ExactlyOnce => MomentStatus::UnReceived,
            _ => MomentStatus::UnAck,
        };
        let (from, publish) = sent.delivery.to_publish(Some(id));
        OutInflightMessage::new(status, from, publish)
    });
    all.collect()
}
