//! Publishes the messages of a REST request. As on a connection, all are proposed first, so that they share commits.

use std::sync::Arc;

use ciqadamq_core::{ApplicationMessage, OperationError};
use ciqadamq_session_log::Availability;
use ciqadamq_session_state::{Command, Retain};
use rmqtt::types::{CodecPublish, From, Id, Publish, QoS};

use super::unavailable;
use crate::broker::Broker;
use crate::delivery::encode;
use crate::delivery::message::{Message, validate};
use crate::delivery::routing::{Logging, Plan, Routed};
use crate::replica::failure::{COMMIT_WAIT, Failure};
use crate::replica::notices::BEHIND;
use crate::replica::{Commit, Flush};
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
    if broker.replica().reports.len() > BEHIND {
        broker.replica().reports.handled(COMMIT_WAIT).await;
    }
    let mut staged = Vec::new();
    let mut barrier = 0;
    let mut logging = Logging::IfNeeded;
    let mut follows_retained = false;
    for publish in packets {
        if publish.retain && !follows_retained {
            // The log delivers a retained message to clean sessions, and it must not overtake the direct ones.
            complete(broker, &mut staged, &mut barrier, matched).await?;
            broker.dispatcher().flush_forwarded().await;
        }
        follows_retained = publish.retain;
        match stage(broker, &engine, publish, logging).await {
            Ok((routed, commit)) => {
                if commit.is_some() {
                    logging = Logging::InOrder;
                }
                staged.push((routed, commit));
            }
            Err(failure) => return complete(broker, &mut staged, &mut barrier, matched).await.and(Err(failure)),
        }
    }
    complete(broker, &mut staged, &mut barrier, matched).await
}

async fn complete(
    broker: &Broker,
    staged: &mut Vec<(Routed, Option<Commit>)>,
    barrier: &mut u64,
    matched: &mut Vec<bool>,
) -> Result<(), Failure> {
    for (mut routed, commit) in std::mem::take(staged) {
        if let Some(commit) = commit {
            let committed = commit.done().await?.durable()?;
            *barrier = committed.index;
            broker.dispatcher().complete_retained(&mut routed, committed).await?;
        }
        matched.push(routed.count > 0);
        broker.dispatcher().deliver(routed, *barrier).await;
    }
    Ok(())
}

async fn stage(
    broker: &Broker,
    engine: &EngineSession,
    publish: Publish,
    logging: Logging,
) -> Result<(Routed, Option<Commit>), Failure> {
    // Without a lease the replica may lack subscriptions. The caller can use another node.
    if broker.replica().hold().await != Availability::Leased {
        return Err(Failure::NoQuorum);
    }
    let from = publisher(broker);
    let publish =
        broker.scx().extends.hook_mgr().message_publish(None, from.clone(), &publish).await.unwrap_or(publish);
    let message = Arc::new(Message::new(from, publish));
    let msg_id = broker.dispatcher().archive(engine, &message).await;
    let retain = broker.dispatcher().retain(engine, &message, msg_id).await?;
    let logging = if matches!(retain, Retain::Set { .. } | Retain::Clear) { Logging::Retained } else { logging };
    let (routed, plan) = broker.routing().route(message.clone(), msg_id, logging).await;
    broker.routing().report_if_unrouted(&routed).await;
    let identities = plan.as_ref().map(Plan::identities).unwrap_or_default();
    let (flush, command) = match plan {
        Some(plan) => {
            broker.replica().check_disk()?;
            (plan.flush, Command::Publish(encode(broker.config(), &message, retain, plan)?))
        }
        None if routed.must_follow_log => (Flush::Later, Command::Beat),
        None => return Ok((routed, None)),
    };
    Ok((routed, Some(broker.replica().propose_checked(command, identities, flush).await?)))
}
