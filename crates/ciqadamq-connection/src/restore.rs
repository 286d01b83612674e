//! Brings sessions back at start-up, from the store or from a storage plugin. Message contents stay on disk.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_core::{FilterPrefix, Identity, Revision, login_tag};
use ciqadamq_session_store::engine::codec::{decode_connection, decode_options};
use ciqadamq_session_store::{SessionRecord, SessionState, Stage, Store};
use rmqtt::inflight::MomentStatus;
use rmqtt::types::{self, ConnectInfo, DisconnectInfo, From, Id, Publish, QoS, SessionSubs, Subscribe, Tx};
use rmqtt::utils::timestamp_millis;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use crate::broker::Broker;
use crate::message::{Delivery, MESSAGE_OVERHEAD, Message};
use crate::queue::{STORED_IN_FLIGHT_MAX, stored_id};
use crate::session::{EngineSession, State, identity};
use crate::storage::Stored;
use crate::subscriptions::{self, from_name, name};
use crate::table::LOCK_WAIT;

impl Broker {
    /// Restores the sessions of the store. Fails if the user directory cannot confirm their owners.
    pub(crate) async fn restore(&self, store: &Arc<Store>) -> anyhow::Result<()> {
        let began = Instant::now();
        let [mut sessions, mut messages, mut expired, mut withdrawn, mut failed] = [0_usize; 5];
        for no in store.sessions() {
            // Names that start with U+0000 hold messages for other nodes.
            let Some(saved) = store.session(no).filter(|saved| !saved.record.client_id.starts_with('\0')) else {
                continue;
            };
            let record = &saved.record;
            if record.arriving || !record.will_pending && record.expires_at().is_some_and(|at| at <= timestamp_millis())
            {
                store.end(no);
                expired += 1;
                continue;
            }
            let Some((info, connected_at)) = self.connection_of(record) else {
                warn!(client_id = record.client_id, "session was written by another version; it stays on the disk");
                failed += 1;
                continue;
            };
            let mut who = identity(info.id(), None);
            if let (Some(admission), Some(userid)) = (self.admission.get(), &record.owner.userid) {
                who.principal =
                    admission.restore(&who, userid, Revision(record.owner.login), login_tag(info.id())).await?;
                if who.principal.is_none() {
                    store.end(no);
                    withdrawn += 1;
                    continue;
                }
            }
            self.restore_one(Stored { store: store.clone(), no }, &saved, who, info, connected_at).await?;
            sessions += 1;
            messages += saved.queue.len();
        }
        info!(
            sessions,
            messages,
            expired,
            withdrawn,
            failed,
            seconds = began.elapsed().as_secs_f64(),
            "sessions restored"
        );
        Ok(())
    }

    /// The last CONNECT of a stored session, and its time.
    fn connection_of(&self, record: &SessionRecord) -> Option<(Arc<ConnectInfo>, i64)> {
        let node = self.scx.node.id();
        let mut info = match record.connection.as_slice() {
            // The session had just arrived from another node of a cluster.
            [] => ConnectInfo::from(Id::from(node, Default::default())),
            bytes => decode_connection(bytes)?,
        };
        if let ConnectInfo::V5(_, connect) = &mut info {
            connect.session_expiry_interval_secs = record.expiry_secs;
        }
        let (ConnectInfo::V3(id, _) | ConnectInfo::V5(id, _)) = &mut info;
        let (connected_at, username) = (id.create_time, record.owner.username.as_deref().map(Into::into));
        *id = Id::new(node, id.lid, id.local_addr, id.remote_addr, record.client_id.as_str().into(), username);
        Some((Arc::new(info), connected_at))
    }

    async fn restore_one(
        &self,
        stored: Stored,
        saved: &SessionState,
        who: Identity,
        info: Arc<ConnectInfo>,
        connected_at: i64,
    ) -> anyhow::Result<()> {
        let (record, id, listener) = (&saved.record, info.id(), &self.config.listener);
        let lock = self.table.lock(&record.client_id, LOCK_WAIT).await.context("a client id is locked")?;
        let mut subscriptions = types::SessionSubMap::default();
        for (key, options) in &saved.subscriptions {
            let Some(subscription) = decode_options(options).map(|options| from_name(key, options)) else { continue };
            if self.restore_route(id, &who, &subscription).await {
                subscriptions
                    .insert(name(&subscription.topic_filter, subscription.opts.shared_group()), subscription.opts);
            } else {
                // If this write is lost, the next start removes the subscription again.
                drop(stored.store.unsubscribe(stored.no, key));
            }
        }
        let disconnected_at = record.disconnected_at.unwrap_or_else(timestamp_millis);
        let fitter = self.scx.extends.fitter_mgr().await.create(info.clone(), id.clone(), listener.clone());
        let engine = EngineSession::new(
            id.clone(),
            self.scx.clone(),
            usize::MAX,
            listener.clone(),
            fitter,
            None,
            listener.max_inflight,
            record.created_at,
            info.clone(),
            false,
            false,
            false,
            connected_at.min(disconnected_at),
            SessionSubs::from(subscriptions),
            Some(DisconnectInfo::new(disconnected_at)),
            None,
        );
        let will = info.last_will().filter(|_| record.will_pending);
        let will_delay = will.map(|will| will.will_delay_interval().unwrap_or_default());
        let session = lock.create(engine.await?, Some(stored.clone()), |session| {
            session.with(|state| {
                state.principal = who.principal;
                set_deadlines(state, disconnected_at, Duration::from_secs(record.expiry_secs.into()), will_delay);
                restore_messages(state, saved, &stored);
            });
        });
        self.start_expiry(&session);
        Ok(())
    }

    /// Takes over a session that rmqtt-session-storage has rebuilt, with a task and routes of rmqtt's own.
    pub(crate) async fn import(&self, engine: EngineSession, task: Tx) -> anyhow::Result<()> {
        let (id, (stopped, has_stopped)) = (&engine.id, oneshot::channel());
        if task.unbounded_send(types::Message::Kick(stopped, id.clone(), false, false)).is_ok() {
            // A task that ends without a response has stopped too.
            drop(timeout(LOCK_WAIT, has_stopped).await.context("a rebuilt session did not stop")?);
        }
        let lock = self.table.lock(&id.client_id, LOCK_WAIT).await.context("a client id is locked")?;
        let (listed, who) = (subscriptions::list(&engine).await, identity(id, None));
        for (key, _) in engine.subscriptions_drain().await? {
            self.remove_route(&id.client_id, &key, None).await;
        }
        for subscription in listed {
            if self.restore_route(id, &who, &subscription).await {
                let name = name(&subscription.topic_filter, subscription.opts.shared_group());
                engine.subscriptions_add(name, subscription.opts).await?;
            }
        }
        let (disconnect, disconnected_at) = (engine.disconnect().await?, engine.disconnected_at().await?);
        // rmqtt's task has published a Will that has no delay.
        let info = engine.connect_info().await?;
        let will_delay = info.last_will().filter(|_| disconnect.is_none()).and_then(|will| will.will_delay_interval());
        let in_flight = engine.out_inflight().write().await.to_inflight_messages();
        let expiry_max = self.config.listener.message_expiry_interval;
        let delivery = |from: From, publish: Publish| Arc::new(Message::new(from, publish)).direct_delivery(expiry_max);
        let session = lock.create(engine.clone(), None, |session| {
            session.with(|state| {
                set_deadlines(
                    state,
                    disconnected_at,
                    engine.fitter.session_expiry_interval(disconnect.as_ref()),
                    will_delay,
                );
                for sent in in_flight {
                    if let Some(id) = sent.publish.packet_id {
                        state.queue.track(
                            id,
                            delivery(sent.from, sent.publish),
                            sent.status == MomentStatus::UnComplete,
                        );
                    }
                }
                while let Some((from, publish)) = engine.deliver_queue().pop() {
                    state.queue.append(delivery(from, publish));
                }
            });
        });
        self.start_expiry(&session);
        Ok(())
    }

    /// Adds the route of a subscription if the ACL still allows it, and returns whether it did.
    async fn restore_route(&self, id: &Id, who: &Identity, subscription: &Subscribe) -> bool {
        let prefix =
            FilterPrefix::of(subscription.opts.shared_group().map(|group| &**group), subscription.opts.limit_subs());
        if self.admission.get().is_some_and(|admission| !admission.may_keep(who, prefix, &subscription.topic_filter)) {
            return false;
        }
        let added = self.add_route(id, subscription).await;
        added.inspect_err(|error| warn!(client_id = who.client_id, %error, "stored subscription is invalid")).is_ok()
    }
}

fn set_deadlines(state: &mut State, disconnected_at: i64, expiry: Duration, will_delay: Option<Duration>) {
    (state.disconnected_at, state.expiry) = (disconnected_at, expiry);
    state.will_at = will_delay.map(|delay| Instant::now() + delay.saturating_sub(state.offline_for()));
}

fn restore_messages(state: &mut State, saved: &SessionState, Stored { store, no }: &Stored) {
    // A crash may have lost the record that a QoS 2 message was sent, while the client holds its Packet Identifier.
    let last_doubtful = saved.queue.iter().take(STORED_IN_FLIGHT_MAX).rposition(|owed| owed.perhaps_sent);
    let mut doubtful = last_doubtful.map_or(0, |last| last + 1);
    for (index, owed) in saved.queue.iter().enumerate() {
        let id = stored_id(owed.seq);
        if state.queue.get_mut(id).is_some() {
            // Sending has stopped here, to wait for the identifier.
            doubtful = 0;
        }
        // After PUBREC the content is gone.
        let (size, expires_at) = store.size_and_expiry(owed.message).unwrap_or_default();
        let delivery = Delivery {
            message: None,
            size: size.saturating_add(MESSAGE_OVERHEAD as u32),
            expires_at,
            qos: if owed.qos == 2 { QoS::ExactlyOnce } else { QoS::AtLeastOnce },
            retain: owed.retain,
            subscription_ids: owed.subscription_ids.clone(),
            share: None,
            seq: Some(owed.seq),
        };
        match owed.stage {
            Stage::Queued if index < doubtful => {
                store.sent(*no, owed.seq);
                state.queue.track(id, delivery, false);
            }
            Stage::Queued => state.queue.append(delivery),
            stage => state.queue.track(id, delivery, stage == Stage::Received),
        }
    }
    let unreleased =
        saved.inbound.iter().filter_map(|inbound| Some((NonZeroU16::new(inbound.packet_id)?, inbound.hash)));
    state.unreleased = unreleased.collect();
}
