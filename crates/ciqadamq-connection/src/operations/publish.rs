//! Publishes the messages of a REST request. As on a connection, all are proposed first, so that they share commits.

use std::sync::Arc;

use ciqadamq_core::{ApplicationMessage, OperationError};
use ciqadamq_session_log::Availability;
use rmqtt::types::{CodecPublish, From, Id, Publish, QoS};

use super::unavailable;
use crate::broker::Broker;
use crate::delivery::message::{Message, validate};
use crate::publish::{Entry, Origin, Outcome, Pipeline, Refused};
use crate::replica::failure::Failure;
use crate::sessions::session::EngineSession;
use crate::sessions::view::View;

/// The Client Identifier that plugins see.
const PUBLISHER: &str = "ciqadamq-rest";
/// The most that a PUBLISH without properties adds to its topic and payload.
const HEADER_BYTES: usize = 10;

pub(super) async fn all(broker: &Broker, messages: Vec<ApplicationMessage>) -> Result<Vec<bool>, OperationError> {
    let (total, can_retain) = (messages.len(), broker.scx().extends.retain().await.enable());
    let mut packets = Vec::new();
    for (index, message) in messages.into_iter().enumerate() {
        let invalid = |(field, reason): (_, &str)| OperationError::Invalid { index, field, reason: reason.into() };
        packets.push(check(broker, message, can_retain).map_err(invalid)?);
    }
    let mut matched = Vec::new();
    match send(broker, packets, &mut matched).await {
        Ok(()) => Ok(matched),
        Err(failure) if total == 1 => Err(unavailable(format!("{failure}; the message may or may not be delivered"))),
        Err(failure) => Err(unavailable(format!(
            "{failure}; the first {} of {total} messages were published, and the others may or may not be delivered",
            matched.len()
        ))),
    }
}

pub(super) fn publisher(broker: &Broker) -> From {
    From::from_admin(Id::from(broker.scx().node.id(), PUBLISHER.into()))
}

/// An error names the field and the reason.
fn check(
    broker: &Broker,
    message: ApplicationMessage,
    can_retain: bool,
) -> Result<Publish, (&'static str, &'static str)> {
    let ApplicationMessage { topic, payload, qos, retain } = message;
    let qos = QoS::try_from(qos).map_err(|_| ("qos", "must be 0, 1 or 2"))?;
    let is_too_large = HEADER_BYTES + topic.len() + payload.len() > broker.config().listener.max_packet_size as usize;
    let (topic, payload, properties) = (topic.into(), payload.into(), Some(Default::default()));
    let publish = Publish::from(CodecPublish { dup: false, retain, qos, topic, packet_id: None, payload, properties });
    let topic = &publish.topic;
    Err(match () {
        () if topic.len() > u16::MAX.into() || topic.contains('\0') || validate(&publish, true).is_err() => {
            ("topic", "must be a Topic Name: 1 to 65,535 bytes in at most 1,000 levels, without +, # or NUL")
        }
        () if validate(&publish, broker.config().allow_control_characters).is_err() => {
            ("topic", "has a control character; see mqtt.allow_control_characters")
        }
        () if topic.starts_with("$delayed/") => ("topic", "starts with $delayed/, which only MQTT clients can use"),
        () if is_too_large => ("payload", "makes the message larger than mqtt.max_packet_size"),
        () if retain && !can_retain => ("retain", "cannot be set, because retained messages are disabled"),
        () => return Ok(publish.create_time(broker.replica().log.now())),
    })
}

/// Extends `matched` by each message that is durable and delivered.
async fn send(broker: &Broker, packets: Vec<Publish>, matched: &mut Vec<bool>) -> Result<(), Failure> {
    let view = View { client_id: PUBLISHER.into(), node: broker.scx().node.id(), ..View::default() };
    let engine = broker.sessions().engine_of(&view).ok_or_else(|| Failure::other("the node is starting"))?;
    let mut pipeline = Pipeline::new(0);
    for publish in packets {
        if broker.publisher().could_overtake(&publish, &pipeline) {
            if pipeline.has_overtakable_messages() {
                complete(broker, &mut pipeline, matched).await?;
            }
            broker.publisher().flush_forwarded(&mut pipeline.order).await;
        }
        if let Err(failure) = stage(broker, &engine, publish, &mut pipeline).await {
            return complete(broker, &mut pipeline, matched).await.and(Err(failure));
        }
    }
    complete(broker, &mut pipeline, matched).await
}

async fn stage(
    broker: &Broker,
    engine: &EngineSession,
    publish: Publish,
    pipeline: &mut Pipeline<()>,
) -> Result<(), Failure> {
    // Without a lease the replica may lack subscriptions. The caller can use another node.
    if broker.replica().hold().await != Availability::Leased {
        return Err(Failure::NoQuorum);
    }
    let from = publisher(broker);
    let publish =
        broker.scx().extends.hook_mgr().message_publish(None, from.clone(), &publish).await.unwrap_or(publish);
    let message = Arc::new(Message::new(from, publish));
    match broker.publisher().stage(&message, Origin::Api(engine), pipeline.has_uncommitted_messages()).await {
        Ok(staged) => {
            pipeline.push(Entry::Message(staged), ());
            Ok(())
        }
        Err(failure) => Err(refuse(broker, &message, failure).await),
    }
}

/// Stops at the first message that fails.
async fn complete(broker: &Broker, pipeline: &mut Pipeline<()>, matched: &mut Vec<bool>) -> Result<(), Failure> {
    while pipeline.wait().await {
        let Some((Entry::Message(staged), ())) = pipeline.pop().await else { continue };
        let message = staged.routed.message.clone();
        match broker.publisher().complete(staged, &mut pipeline.order).await {
            Outcome::Published(recipients) => matched.push(recipients > 0),
            Outcome::Duplicate => matched.push(false),
            Outcome::Refused(failure) => return Err(refuse(broker, &message, failure).await),
            Outcome::Unstored(failure) | Outcome::Unknown(failure) => return Err(failure),
        }
    }
    Ok(())
}

async fn refuse(broker: &Broker, message: &Message, failure: Failure) -> Failure {
    broker.publisher().refuse(message, &Refused::unstored(&failure)).await;
    failure
}
