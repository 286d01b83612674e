//! Puts the stored sessions back into rmqtt.

use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use ciqadamq_codec::{Decoder, decode_connection};
use rmqtt::codec::types::Publish as Packet;
use rmqtt::inflight::{MomentStatus, OutInflightMessage};
use rmqtt::session::{Session, SessionState as Task};
use rmqtt::types::{ConnectInfo, DisconnectInfo, From, Id, Publish, QoS, SessionSubMap, SessionSubs};
use tracing::warn;

use super::SessionKeeper;
use crate::clock::now;
use crate::subscription::decode_subscription;
use crate::{Owed, Owner, SessionNo, SessionRecord, SessionState, Stage};

/// Decides whether an owner may keep its session. An error fails the restore and leaves the session in the store.
pub type Adopt = Arc<dyn Fn(&Owner, &Id) -> anyhow::Result<bool> + Send + Sync>;

/// The result of [`SessionKeeper::restore`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Restored {
    /// Restored sessions.
    pub sessions: usize,
    /// Their queued messages.
    pub messages: usize,
    /// Sessions that expired while the server was down.
    pub expired: usize,
    /// Sessions that [`Adopt`] refused.
    pub withdrawn: usize,
    /// Sessions that could not be read. They stay in the store.
    pub failed: usize,
}

impl SessionKeeper {
    /// Restores all sessions. Call it after the server is built with its listeners, and before it runs.
    pub async fn restore(&self, adopt: Adopt) -> anyhow::Result<Restored> {
        let (store, mut outcome) = (&self.deps.store, Restored::default());
        for no in store.sessions() {
            let Some(saved) = store.session(no).filter(|saved| !saved.record.is_internal()) else { continue };
            match self.connection(&saved.record) {
                _ if saved.record.expires_at().is_some_and(|at| at <= now()) => {
                    store.end(no);
                    outcome.expired += 1;
                }
                Some(info) if adopt(&saved.record.owner, info.id())? => {
                    outcome.messages += self.restore_one(no, &saved, Arc::new(info)).await?;
                    outcome.sessions += 1;
                }
                Some(_) => {
                    store.end(no);
                    outcome.withdrawn += 1;
                }
                None => {
                    warn!(client_id = saved.record.client_id, "session cannot be read; it stays on the disk");
                    outcome.failed += 1;
                }
            }
        }
        Ok(outcome)
    }

    fn connection(&self, record: &SessionRecord) -> Option<ConnectInfo> {
        let mut info = decode_connection(&record.connection)?;
        match &mut info {
            ConnectInfo::V3(_, connect) => connect.last_will = None,
            ConnectInfo::V5(_, it) => (it.last_will, it.session_expiry_interval_secs) = (None, record.expiry_secs),
        }
        let (ConnectInfo::V3(id, _) | ConnectInfo::V5(id, _)) = &mut info;
        let (client_id, username) = (record.client_id.as_str().into(), id.username.clone());
        *id = Id::new(self.scx.node.id(), id.lid, id.local_addr, id.remote_addr, client_id, username);
        Some(info)
    }

    async fn restore_one(&self, no: SessionNo, saved: &SessionState, info: Arc<ConnectInfo>) -> anyhow::Result<usize> {
        let (scx, id, record) = (&self.scx, info.id().clone(), &saved.record);
        let listener = scx.listen_cfgs.iter().max_by_key(|it| *it.key() == id.lid).map(|it| it.value().clone());
        let listener = listener.context("the server has no listener; add one before restoring sessions")?;
        let fitter = scx.extends.fitter_mgr().await.create(info.clone(), id.clone(), listener.clone());
        let subscriptions = saved.subscriptions.iter().filter_map(|(key, options)| decode_subscription(key, options));
        let subscriptions: SessionSubMap = subscriptions.map(|it| (it.topic_filter, it.opts)).collect();
        let since = record.disconnected_at.unwrap_or_else(now);
        let session = Session::new(
            id.clone(),
            scx.clone(),
            fitter.max_mqueue_len().max(saved.queue.len()),
            listener,
            fitter.clone(),
            None,
            fitter.max_inflight(),
            record.created_at,
            info,
            false,
            false,
            false,
            since,
            SessionSubs::from(subscriptions),
            Some(DisconnectInfo::new(since)),
            None,
        )
        .await?;
        let (mut decoder, mut messages) = (Decoder::default(), 0);
        for owed in &saved.queue {
            if owed.stage == Stage::Received {
                session.out_inflight().write().await.push_back(release(owed, &id));
            } else if self.queued(owed, &mut decoder).is_some_and(|it| session.deliver_queue().push(it).is_ok()) {
                messages += 1;
            } else {
                warn!(client_id = record.client_id, number = owed.message, "queued message cannot be read");
            }
        }
        // The auth plugin has removed the subscriptions that the ACL no longer allows.
        let allowed = session.subscriptions().await?.read().await.clone();
        for key in saved.subscriptions.keys().filter(|key| !allowed.contains_key(key.as_str())) {
            // If this write is lost, the next start repeats it.
            drop(self.deps.store.unsubscribe(no, key));
        }
        for (filter, options) in allowed {
            scx.extends.router().await.add(&filter, id.clone(), options).await?;
        }
        self.sessions.write().insert(id.client_id.clone(), (id.clone(), no));
        let left = since + i64::from(record.expiry_secs) * 1000 - now();
        let task = Task::offline_restart(session.clone(), Duration::from_millis(left.max(1).unsigned_abs())).await?;
        self.table.entry(id).set(session, task).await?;
        Ok(messages)
    }

    fn queued(&self, owed: &Owed, decoder: &mut Decoder) -> Option<(From, Publish)> {
        let (from, mut publish) = decoder.message(&self.deps.store.message(owed.message)?)?;
        publish.delay_interval = Some(owed.message as u32);
        (publish.dup, publish.retain) = (owed.stage == Stage::Sent, owed.retain);
        publish.packet_id = NonZeroU16::new(owed.packet_id());
        publish.qos = if owed.qos == 2 { QoS::ExactlyOnce } else { QoS::AtLeastOnce };
        if let (Some(ids), Some(properties)) = (&owed.subscription_ids, &mut publish.properties) {
            properties.subscription_ids = ids.iter().filter_map(|id| (*id).try_into().ok()).collect();
        }
        Some((from, publish))
    }
}

/// A pending PUBREL. The store has dropped the content.
fn release(owed: &Owed, id: &Id) -> OutInflightMessage {
    let (qos, packet_id, (topic, payload)) = (QoS::ExactlyOnce, NonZeroU16::new(owed.packet_id()), Default::default());
    let packet = Packet { dup: true, retain: false, qos, topic, packet_id, payload, properties: None };
    let publish = Publish::from(packet).create_time(now());
    OutInflightMessage::new(MomentStatus::UnComplete, From::from_system(id.clone()), publish)
}
