//! The sessions that rmqtt-session-storage rebuilds at start-up, each with a task and routes of rmqtt's own.

use std::num::NonZeroU16;

use anyhow::Context as _;
use ciqadamq_codec::{Encoder, encode_connection, encode_details, to_qos, to_subscription};
use ciqadamq_session_state::{Audience, Import, ImportedDelivery, ImportedSession, PACKET_IDS, Retain, Stage, Will};
use parking_lot::Mutex;
use rmqtt::inflight::MomentStatus;
use rmqtt::types::{self, ConnectInfo, From, Publish, Tx};
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::base::env::Env;
use crate::base::message::{Message, seconds};
use crate::delivery::encode;
use crate::delivery::routing::Plan;
use crate::sessions::parked::Parked;
use crate::sessions::session::{self, EngineSession, identity, owner};
use crate::sessions::table::LOCK_WAIT;

/// Collects the rebuilt sessions until the import takes them.
pub(crate) struct Rebuilt(Mutex<Option<Vec<(EngineSession, Tx)>>>);

impl Rebuilt {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Some(Vec::new())))
    }

    pub(crate) fn add(&self, session: EngineSession, task: Tx) -> anyhow::Result<()> {
        self.0.lock().as_mut().context("plugins can add sessions only at start-up")?.push((session, task));
        Ok(())
    }

    /// Stops the tasks of the rebuilt sessions, and turns the sessions into import steps.
    pub(super) async fn take_sessions(&self, env: &Env, parked: &Parked) -> anyhow::Result<Vec<Import>> {
        let (rebuilt, mut steps) = (self.0.lock().take().unwrap_or_default(), Vec::new());
        for (engine, task) in rebuilt {
            let (stopped, has_stopped) = oneshot::channel();
            if task.unbounded_send(types::Message::Kick(stopped, engine.id.clone(), false, false)).is_ok() {
                // A task that ends without a response has stopped too.
                drop(timeout(LOCK_WAIT, has_stopped).await.context("a rebuilt session did not stop")?);
            }
            let mut session = describe(&engine).await?;
            parked.park(&engine);
            for filter in engine.subscriptions().await?.to_topic_filters().await {
                env.scx().extends.router().await.remove(&filter, engine.id.clone()).await?;
            }
            for sent in engine.out_inflight().write().await.to_inflight_messages() {
                let stage = if sent.status == MomentStatus::UnComplete { Stage::Received } else { Stage::Sent };
                session.queue.push(add_message(env, &mut steps, sent.from, sent.publish, stage)?);
            }
            while let Some((from, publish)) = engine.deliver_queue().pop() {
                session.queue.push(add_message(env, &mut steps, from, publish, Stage::Queued)?);
            }
            steps.push(Import::Session(session));
        }
        Ok(steps)
    }
}

fn add_message(
    env: &Env,
    steps: &mut Vec<Import>,
    from: From,
    publish: Publish,
    stage: Stage,
) -> anyhow::Result<ImportedDelivery> {
    let ids = publish.properties.iter().flat_map(|properties| &properties.subscription_ids);
    let delivery = ImportedDelivery {
        number: steps.len() as u64,
        packet_id: publish.packet_id.filter(|id| id.get() <= PACKET_IDS).unwrap_or(NonZeroU16::MIN),
        stage,
        qos: to_qos(publish.qos),
        retain: publish.retain,
        subscription_ids: ids.map(|id| id.get()).collect(),
    };
    let message = Message::new(from, publish);
    let expires_at = message.expires_at(env.listener().message_expiry_interval);
    let message = encode(env, &Encoder::default(), &message, &[], Retain::No, Plan::to(Audience::All))?;
    steps.push(Import::Message { number: delivery.number, message, expires_at });
    Ok(delivery)
}

async fn describe(engine: &EngineSession) -> anyhow::Result<ImportedSession> {
    let (mut info, disconnect) = (ConnectInfo::clone(&*engine.connect_info().await?), engine.disconnect().await?);
    // rmqtt-session-storage finds its record by this id.
    let (ConnectInfo::V3(id, _) | ConnectInfo::V5(id, _)) = &mut info;
    *id = engine.id.clone();
    // Only a Will with a delay is imported, because rmqtt's task has already published any other.
    let delay = info.last_will().filter(|_| disconnect.is_none()).and_then(|will| will.will_delay_interval());
    let content = encode_connection(&info)?[..].into();
    Ok(ImportedSession {
        client_id: (*engine.id.client_id).into(),
        owner: owner(&identity(&engine.id, None)),
        details: encode_details(&info)?[..].into(),
        created_at: engine.created_at().await?,
        connected_at: engine.connected_at().await?,
        disconnected_at: Some(engine.disconnected_at().await?),
        expiry_secs: seconds(engine.fitter.session_expiry_interval(disconnect.as_ref())),
        will: delay.map(|delay| Will { delay_secs: seconds(delay), content }),
        subscriptions: session::list(engine).await.iter().map(to_subscription).collect(),
        ..ImportedSession::default()
    })
}
