//! Describes the users of a group or a named queue, and the ways in which it can lose messages.

use ciqadamq_core::jwt::redact;
use ciqadamq_core::{GroupDeclaration, OperationError, QueueConsumer, QueueDeclaration, QueueDetails, excerpt};
use ciqadamq_session_state::{Creator, Feature, Millis, Service, Session, ShareId, State, SubscriptionKey};

use crate::admin::connections::Connections;
use crate::base::limits::amounts;
use crate::base::limits::members::members_at_qos_0;
use crate::base::targets::Target;
use crate::delivery::cluster::surveys::Call;

const CONSUMERS_MAX: usize = 100;

pub(super) async fn of_group(
    connections: &Connections,
    key: &SubscriptionKey,
) -> Result<Option<QueueDetails>, OperationError> {
    let replica = connections.started()?.replica();
    connections.calls().refresh().await;
    let found = replica.read(|state| {
        let group = state.shared_queue(state.share(key)?)?;
        let mut details = describe(state, group.id, replica.log.now())?;
        details.declaration = state.group_declaration(key);
        details.work = state.work_status(key);
        details.losses.extend(match group.is_input_queue {
            true => input_queue_losses(state),
            false => group_losses(state, details.declaration),
        });
        details.losses.extend(members_at_qos_0(state, key).first().filter(|_| details.work.is_none()).map(|member| {
            format!("It forgets a message as it sends it to {}, which has QoS 0.", excerpt(&member.client_id))
        }));
        Some(details)
    });
    let Some(mut details) = found else { return Ok(None) };
    details.http = http_target(connections, key, &details.consumers).await.map(Into::into);
    Ok(Some(details))
}

/// Prefers the word of the node that reads the queue, because only that one makes requests.
async fn http_target(connections: &Connections, key: &SubscriptionKey, members: &[QueueConsumer]) -> Option<Target> {
    let group = format!("{}/{}", key.share.as_deref()?, key.filter);
    let own = connections.env().targets().get(&group)?;
    let without_latency = Target { latency: None, ..own.clone() };
    let Some(reader) = members.iter().find_map(|member| member.node) else { return Some(without_latency) };
    let response = connections.surveys().ask(reader, Call::Target(group), async { Some(own) }).await;
    Some(response.ok().flatten().unwrap_or(without_latency))
}

pub(super) fn of_queue(connections: &Connections, name: &str) -> Result<Option<QueueDetails>, OperationError> {
    let broker = connections.started()?;
    let found = broker.replica().read(|state| {
        let id = state.queue_id(name)?;
        let mut details = describe(state, id, broker.replica().log.now())?;
        details.losses.extend(declared_losses(&state.effective_declaration(id)?));
        let built_in = if let Creator::User(name) = state.queue_creator(id)? { Some(name.to_string()) } else { None };
        let declarer = state.queue_declarer(name);
        details.creator = built_in.clone().or_else(|| declarer.map(|(username, _)| redact(username).into()));
        details.lacks_trusted_creator = declarer.is_some_and(|(_, is_trusted)| !is_trusted);
        Some((details, built_in))
    });
    let Some((mut details, built_in)) = found else { return Ok(None) };
    details.lacks_trusted_creator |= built_in.is_some_and(|name| broker.owners().is_gone(&name));
    Ok(Some(details))
}

fn describe(state: &State, id: ShareId, now: Millis) -> Option<QueueDetails> {
    let mut details = QueueDetails {
        is_backend: state.shared_queue(id)?.is_backend,
        consumers: state.consumers_of(id).take(CONSUMERS_MAX).map(describe_consumer).collect(),
        ..QueueDetails::default()
    };
    let is_rejecting = state.effective_declaration(id).is_some_and(|queue| queue.settings.rejects_publish);
    let loss = match details.is_backend {
        false if is_rejecting && Feature::RefusalBySoleQueue.is_in(state.version()) => {
            Some("It is not one of the backend's queues, so when it is full it misses a message with other recipients.")
        }
        false => Some("It is not one of the backend's queues, so it can drop messages when the store fills."),
        true if !is_rejecting && state.service(id, now) == Some(Service::Abandoned) => {
            Some("It is abandoned, so when it is full it misses a message that another of the backend's queues takes.")
        }
        true => None,
    };
    details.losses.extend(loss.map(Into::into));
    Some(details)
}

fn describe_consumer(session: &Session) -> QueueConsumer {
    QueueConsumer {
        client_id: session.client_id.to_string(),
        username: redact(&session.owner.username).into(),
        node: session.connection().map(|(process, _)| process.node),
    }
}

fn input_queue_losses(state: &State) -> Vec<String> {
    let expiry_secs = Some(state.settings().message_expiry_secs).filter(|secs| *secs < u32::MAX);
    let abandoned_secs = Some(state.settings().abandoned_after_secs).filter(|secs| *secs > 0);
    let losses = [
        expiry_secs
            .map(|secs| format!("A message expires after {secs} s without a worker (mqtt.message_expiry_secs).")),
        abandoned_secs.map(|secs| {
            format!(
                "Without members, the group ends {secs} s after its last worker has left (mqtt.abandoned_after_secs)."
            )
        }),
        Some(
            "Without a worker and in a crowded store, it misses a message that is meant for somebody else too.".into(),
        ),
    ];
    losses.into_iter().flatten().collect()
}

fn group_losses(state: &State, declaration: Option<GroupDeclaration>) -> Vec<String> {
    let is_durable = declaration.is_some_and(|declaration| declaration.is_durable);
    let expiry_secs = Some(state.settings().message_expiry_secs).filter(|secs| *secs < u32::MAX && !is_durable);
    let mut losses =
        vec![expiry_secs.map(|secs| format!("A message expires after {secs} s (mqtt.message_expiry_secs)."))];
    match declaration {
        None => losses.push(Some("The group ends with the session of its last member.".into())),
        Some(GroupDeclaration { messages_max, age_max_secs, is_closed, .. }) => losses.extend([
            messages_max.map(|max| format!("It drops its oldest message beyond {}.", amounts(Some(max.get()), None))),
            age_max_secs.map(|secs| format!("It drops a message after {secs} s.")),
            is_closed.then(|| "It is closed, and takes no new messages.".into()),
        ]),
    }
    losses.into_iter().flatten().collect()
}

fn declared_losses(QueueDeclaration { settings, dead_lettering, .. }: &QueueDeclaration) -> Vec<String> {
    let gives_up = if dead_lettering.is_some() { "dead-letters" } else { "drops" };
    let length = Some(amounts(settings.messages_max, settings.bytes_max));
    let length = length.filter(|length| !length.is_empty() && !settings.rejects_publish);
    let losses = [
        length.map(|length| format!("It {gives_up} its oldest message beyond {length}.")),
        settings.message_ttl_millis.map(|millis| format!("It {gives_up} a message after {millis} ms.")),
        settings.delivery_limit.map(|limit| format!("It {gives_up} a message that returns more than {limit} times.")),
        settings.expires_millis.map(|millis| format!("It ends after {millis} ms without use.")),
        settings.is_auto_delete.then(|| "It ends with its last consumer.".into()),
        settings.is_exclusive.then(|| "It ends with its connection.".into()),
    ];
    losses.into_iter().flatten().collect()
}
