//! Publishes the messages of a REST request. As on a connection, all are proposed first, so that they share commits.

mod validation;

use std::sync::Arc;

use ciqadamq_core::{OperationError, PublishRequest, PublishResult, RESERVED_TOPIC, is_reserved_topic};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::Submitter;
use rmqtt::types::{From, Id, Publish};

use self::validation::Fault;
use super::unavailable;
use crate::base::directives::Directives;
use crate::base::failure::Failure;
use crate::base::message::{Message, size_of_publish};
use crate::front::broker::Broker;
use crate::publish::{Entry, Origin, Outcome, Pipeline, Refused, Unconfirmed};
use crate::replica::view::View;
use crate::sessions::session::EngineSession;

/// The Client Identifier that plugins see.
const PUBLISHER: &str = "ciqadamq-rest";

/// A valid message.
struct Packet {
    publish: Publish,
    directives: Directives,
    /// Whether the hooks have run already.
    is_rewritten: bool,
}

pub(super) async fn all(broker: &Broker, messages: Vec<PublishRequest>) -> Result<Vec<PublishResult>, OperationError> {
    let (total, can_retain) = (messages.len(), broker.scx().extends.retain().await.enable());
    let mut packets = Vec::new();
    let mut restricted = Vec::new();
    for (index, message) in messages.into_iter().enumerate() {
        if message.excludes_reserved_topics {
            refuse_reserved(&message.message.topic, index)?;
            restricted.push(index);
        }
        let (publish, directives) = validation::check(broker, message, can_retain).map_err(|fault| fault.at(index))?;
        packets.push(Packet { publish, directives, is_rewritten: false });
    }
    // Run these hooks before any message is staged, so that a refused request delivers nothing.
    for index in restricted {
        let packet = &mut packets[index];
        packet.rewrite(broker).await;
        refuse_reserved(&packet.publish.topic, index)?;
    }
    let mut unconfirmed = Unconfirmed::default();
    let sent = send(broker, packets, &mut unconfirmed).await;
    let (results, confirmed) = unconfirmed.finish().await;
    match confirmed.and(sent) {
        Ok(()) => Ok(results),
        Err(failure) if total == 1 => Err(unavailable(format!("{failure}; the message may or may not be delivered"))),
        Err(failure) => Err(unavailable(format!(
            "{failure}; the first {} of {total} messages were published, and the others may or may not be delivered",
            results.len()
        ))),
    }
}

fn refuse_reserved(topic: &str, index: usize) -> Result<(), OperationError> {
    if is_reserved_topic(topic) { Err(Fault::Field("topic", RESERVED_TOPIC).at(index)) } else { Ok(()) }
}

impl Packet {
    /// Fires MessagePublish, unless that has been done.
    async fn rewrite(&mut self, broker: &Broker) {
        if std::mem::replace(&mut self.is_rewritten, true) {
            return;
        }
        let hooks = broker.scx().extends.hook_mgr();
        if let Some(rewritten) = hooks.message_publish(None, publisher(broker), &self.publish).await {
            self.publish = rewritten;
        }
    }
}

pub(super) fn publisher(broker: &Broker) -> From {
    From::from_admin(Id::from(broker.scx().node.id(), PUBLISHER.into()))
}

/// Publishes the packets in order, and adds an entry to `results` for each message that is durable and delivered.
async fn send(broker: &Broker, packets: Vec<Packet>, results: &mut Unconfirmed<PublishResult>) -> Result<(), Failure> {
    let view = View { client_id: PUBLISHER.into(), node: broker.scx().node.id(), ..View::default() };
    let engine = broker.sessions().engine_of(&view).ok_or_else(|| Failure::other("the node is starting"))?;
    let bytes = packets.iter().map(|packet| size_of_publish(&packet.publish)).sum();
    let submitter = broker.publisher().api_requests.submitter(bytes);
    let mut pipeline = Pipeline::new(0);
    for packet in packets {
        let has_list = broker.publisher().read_list(&packet.publish, None).is_ok_and(|list| list.is_some());
        let Directives { key, purpose } = &packet.directives;
        if key.is_some() || broker.publisher().could_overtake(&packet.publish, *purpose, has_list, &pipeline) {
            if pipeline.has_overtakable_messages() {
                complete(broker, &mut pipeline, results).await?;
            }
            broker.publisher().flush_forwarded(&mut pipeline.order).await;
        }
        if let Err(failure) = stage(broker, &engine, submitter, packet, &mut pipeline).await {
            return complete(broker, &mut pipeline, results).await.and(Err(failure));
        }
    }
    complete(broker, &mut pipeline, results).await
}

async fn stage(
    broker: &Broker,
    engine: &EngineSession,
    submitter: Submitter,
    mut packet: Packet,
    pipeline: &mut Pipeline<()>,
) -> Result<(), Failure> {
    // Without a lease the replica may lack subscriptions. The caller can use another node.
    if broker.replica().hold().await != Availability::Leased {
        return Err(Failure::NoQuorum);
    }
    packet.rewrite(broker).await;
    let (from, mut publish) = (publisher(broker), packet.publish);
    // The list was validated earlier, so this fails only if a hook has changed it.
    let list = broker.publisher().take_list(&mut publish, None).map_err(Failure::other)?;
    let message = Arc::new(Message::new(from, publish).with_directives(packet.directives));
    let follows_commit = pipeline.has_uncommitted_messages();
    match broker.publisher().stage(&message, list.as_ref(), Origin::Api(engine, submitter), follows_commit).await {
        Ok(staged) => {
            pipeline.push(Entry::Message(staged), (), &broker.replica().log);
            Ok(())
        }
        Err(failure) => Err(refuse(broker, &message, failure).await),
    }
}

/// Waits for the staged messages and delivers them, up to the first one that fails.
async fn complete(
    broker: &Broker,
    pipeline: &mut Pipeline<()>,
    results: &mut Unconfirmed<PublishResult>,
) -> Result<(), Failure> {
    let _open = pipeline.awaits_commit().then(|| broker.publisher().api_requests.open(&broker.replica().log));
    while pipeline.wait().await {
        let Some((Entry::Message(mut staged), ())) = pipeline.pop().await else { continue };
        let message = staged.routed.message.clone();
        let listed = staged.routed.listed.as_mut();
        let without_session = listed.map(|listed| std::mem::take(&mut listed.without_session)).unwrap_or_default();
        let (outcome, confirmations) = broker.publisher().complete(staged, &mut pipeline.order).await;
        let result = match outcome {
            Outcome::Published(recipients) => PublishResult::new(recipients > 0, without_session),
            Outcome::Duplicate => PublishResult::duplicate(),
            Outcome::Refused(failure) => return Err(refuse(broker, &message, failure).await),
            Outcome::Unstored(failure) | Outcome::Unknown(failure) => return Err(failure),
        };
        results.push(result, confirmations);
    }
    Ok(())
}

async fn refuse(broker: &Broker, message: &Message, failure: Failure) -> Failure {
    broker.publisher().refuse(message, &Refused::unstored(&failure)).await;
    failure
}
